package room

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// entryBytes is the cost of a signal beside its texts.
	entryBytes = 128
	// waitingBytesMax bounds the signals that wait in an inbox, and in the feed. Beyond it the oldest are dropped.
	waitingBytesMax = 256 << 10
	// inboxLag is the number of waiting signals at which a handler counts as overloaded.
	inboxLag = 64
)

// entry is a signal that waits. seq orders the entries of the feed.
type entry struct {
	Addressed
	seq uint64
}

func costOf(s *wire.Signal) int {
	return entryBytes + len(s.Name) + len(s.Payload) + len(s.Identity)
}

// queue holds signals, oldest first.
type queue struct {
	entries []entry
	bytes   int
}

func (q *queue) add(e entry, counts *Counts) {
	q.entries = append(q.entries, e)
	if q.bytes += costOf(e.Signal); q.bytes > waitingBytesMax {
		q.keepNewest(waitingBytesMax*3/4, counts)
	}
}

// keepNewest keeps only the newest entry of each sender, name and receiver, and of those the newest that fit bytesMax.
func (q *queue) keepNewest(bytesMax int, counts *Counts) {
	type key struct{ tab, name, to string }
	seen, kept := make(map[key]bool, len(q.entries)), len(q.entries)
	q.bytes = 0
	for _, e := range slices.Backward(q.entries) {
		k := key{e.Tab, e.Name, e.To}
		if !seen[k] && q.bytes+costOf(e.Signal) <= bytesMax {
			kept--
			q.entries[kept], q.bytes = e, q.bytes+costOf(e.Signal)
		}
		seen[k] = true
	}
	counts.Replaced.Add(uint64(kept))
	q.entries = slices.Delete(q.entries, 0, kept)
}

// inbox holds the signals for a handler. The room's mutex guards it.
type inbox struct{ queue queue }

func (in *inbox) add(s *wire.Signal, counts *Counts) {
	in.queue.add(entry{Addressed: Addressed{Signal: s}}, counts)
}

// take empties the inbox.
func (in *inbox) take(counts *Counts) []entry {
	if len(in.queue.entries) > inboxLag {
		in.queue.keepNewest(waitingBytesMax, counts)
	}
	entries := in.queue.entries
	in.queue = queue{}
	counts.Delivered.Add(uint64(len(entries)))
	return entries
}
