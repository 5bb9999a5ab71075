package redis

import (
	"slices"
	"strconv"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// feed holds the latest messages of all channels in log order, which is the same on all nodes. Each
// subscriber reads at its own pace, so a slow subscriber delays no other, and an agent can resume at
// another node.
type feed struct {
	mu       sync.Mutex
	messages []message
	first    int // sequence number of messages[0], counted since the node started
	bytes    int
	missed   uint64        // log position up to which messages may be missing
	grown    chan struct{} // closed when messages are added
}

type message struct {
	at            uint64 // log position: the entry's index, with the message's number in the low placeBits
	channel, text string
	ofKey         bool // the message is a key event, and text is the key
}

func (m *message) size() int { return messageBytes + len(m.channel) + len(m.text) }

func sizeOf(list []message) (n int) {
	for i := range list {
		n += list[i].size()
	}
	return n
}

const (
	feedMessagesMax = 1 << 16
	feedBytesMax    = 16 << 20
	// messageBytes is charged for each message besides its text and channel.
	messageBytes = 64
	// feedAtOnce is how many messages a subscriber takes at one time.
	feedAtOnce = 256
	// placeBits is the number of low bits of a log position that number the messages within a log
	// entry.
	placeBits = 20
)

// appendEvents appends the events of the log entry at index. It blocks only on f.mu.
func (f *feed) appendEvents(index uint64, events []keyspace.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, e := range events {
		at := index<<placeBits | uint64(min(i, 1<<placeBits-1))
		if e.Kind == keyspace.Missed {
			f.recordGap((index+1)<<placeBits - 1)
			continue
		}
		m := message{at: at, channel: e.Key, text: e.Text}
		if e.Kind != keyspace.Published {
			m = keyEventMessage(at, e)
		}
		f.messages = append(f.messages, m)
		f.bytes += m.size()
	}
	f.trimAndWake()
}

// appendCopies appends the messages of another node's feed.
func (f *feed) appendCopies(resp *wire.KeyForwardResp) {
	if !resp.GetGap() && len(resp.GetMessages()) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if resp.GetGap() {
		f.recordGap(resp.GetPosition())
	}
	for _, p := range resp.GetMessages() {
		m := message{at: p.GetPosition(), channel: string(p.GetChannel()), text: string(p.GetText()), ofKey: p.GetOfKey()}
		f.messages = append(f.messages, m)
		f.bytes += m.size()
	}
	f.trimAndWake()
}

// recordGap records that messages up to a log position may be missing. f.mu is held.
func (f *feed) recordGap(until uint64) {
	f.dropOldest(len(f.messages))
	f.first++ // make every subscriber see a gap
	f.missed = max(f.missed, until)
}

// trimAndWake drops the messages beyond the feed's limits, and wakes the subscribers. f.mu is held.
func (f *feed) trimAndWake() {
	n := 0
	for left := f.bytes; left > feedBytesMax || len(f.messages)-n > feedMessagesMax; n++ {
		left -= f.messages[n].size()
	}
	f.dropOldest(n)
	if f.grown != nil {
		close(f.grown)
		f.grown = nil
	}
}

// dropOldest forgets the oldest n messages. f.mu is held.
func (f *feed) dropOldest(n int) {
	for _, m := range f.messages[:n] {
		f.bytes -= m.size()
		f.missed = m.at
	}
	clear(f.messages[:n])
	f.messages, f.first = f.messages[n:], f.first+n
}

// keyEventMessage returns the key event message that Redis sends on the channel of the key's database.
func keyEventMessage(at uint64, e keyspace.Event) message {
	db, key := keyspace.SplitQualifiedKey(e.Key)
	kind := "del"
	if e.Kind == keyspace.Expired {
		kind = "expired"
	}
	return message{at: at, channel: keyEvents + strconv.Itoa(db) + "__:" + kind, text: key, ofKey: true}
}

// keyEvents is the prefix of key event channels. The database number follows it.
const keyEvents = "__keyevent@"

// messagesFrom returns messages from number n on, or else a channel that is closed when more
// arrive. ok is false if message n was dropped.
func (f *feed) messagesFrom(n int) (list []message, grown <-chan struct{}, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n < f.first {
		return nil, nil, false
	}
	if list = f.messages[n-f.first:]; len(list) > 0 {
		count, bytes := 0, 0
		for ; count < min(len(list), feedAtOnce) && bytes < sendBytes; count++ {
			bytes += list[count].size() // bound the bytes: a client that does not read keeps the list in memory
		}
		return slices.Clone(list[:count]), nil, true
	}
	if f.grown == nil {
		f.grown = make(chan struct{})
	}
	return nil, f.grown, true
}

// wasDropped reports whether message number n was dropped.
func (f *feed) wasDropped(n int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return n < f.first
}

// nextNumber returns the number of the next message.
func (f *feed) nextNumber() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.first + len(f.messages)
}

// logPositionBefore converts the message number n to a log position: all messages up to that
// position have numbers below n. It returns 0 if message n was dropped. The feed must have all
// messages up to the position applied.
func (f *feed) logPositionBefore(n int, applied uint64) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch n -= f.first; {
	case n < 0:
		return 0
	case n < len(f.messages):
		return f.messages[n].at - 1
	case n > 0:
		return max(applied, f.messages[n-1].at)
	}
	return max(applied, f.missed)
}

// firstNumberAfter returns the number of the first message after a log position. ok is false if
// later messages were dropped.
func (f *feed) firstNumberAfter(at uint64) (n int, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, _ = slices.BinarySearchFunc(f.messages, at+1, func(m message, at uint64) int {
		if m.at < at {
			return -1
		}
		return 1
	})
	return f.first + n, at >= f.missed
}
