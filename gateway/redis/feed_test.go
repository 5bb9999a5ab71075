package redis

import (
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/store/keyspace"
)

// What is too much by number may be too much by size as well.
func TestTheFeedDropsWhatIsTooMuch(t *testing.T) {
	var f feed
	large := keyspace.Event{Kind: keyspace.Published, Text: strings.Repeat("v", feedBytesMax/2)}
	f.appendEvents(
		1,
		append([]keyspace.Event{large, large, large}, slices.Repeat([]keyspace.Event{{Kind: keyspace.Published}}, feedMessagesMax)...),
	)
	if n := len(f.messages); n != feedMessagesMax {
		t.Errorf("the feed holds %d messages", n)
	}
}

// After a snapshot none of the messages of its last entry are there, also for an agent that has had
// the first of them.
func TestASnapshotMissesAllOfItsLastEntry(t *testing.T) {
	var f feed
	f.appendEvents(7, []keyspace.Event{{Kind: keyspace.Missed}})
	for at, want := range map[uint64]bool{7 << placeBits: false, 7<<placeBits + 1: false, 8<<placeBits - 1: true, 8 << placeBits: true} {
		if _, ok := f.firstNumberAfter(at); ok != want {
			t.Errorf("from %d on the feed has all: %v, want %v", at, ok, want)
		}
	}
}
