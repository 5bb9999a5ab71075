package room

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// entryBytes is the fixed overhead that each signal counts in the limits of queues and flow control, in addition to
	// the bytes of its name, payload and sender's identity.
	entryBytes = 128
	// waitingBytesMax bounds the bytes in each of a room's queues of signals: the queues for handlers, and the queue
	// for clients. Beyond this bound, superseded signals and then the oldest signals are dropped.
	waitingBytesMax = 256 << 10
	// inboxLag is the number of waiting signals above which their handler counts as overloaded. The handler then gets
	// only the newest signal of each sender and name.
	inboxLag = 64
)

// entry is a queued signal. In the queue for clients, seq numbers the entries in rising order, so that each client can
// keep its position. In the queues for handlers, seq is 0.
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

// keepNewest shrinks the queue. Of the signals with the same sender, name and recipient, it keeps only the newest. If
// the remaining signals exceed bytesMax, it also drops older ones until the rest fits.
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

// inbox holds the clients' signals that wait for the application's signal handlers. The room's mutex guards it.
type inbox struct{ queue queue }

func (in *inbox) add(s *wire.Signal, counts *Counts) {
	in.queue.add(entry{Addressed: Addressed{Signal: s}}, counts)
}

// take removes and returns all waiting signals, oldest first. If more than inboxLag are waiting, it returns only the
// newest signal of each sender and name.
func (in *inbox) take(counts *Counts) []entry {
	if len(in.queue.entries) > inboxLag {
		in.queue.keepNewest(waitingBytesMax, counts)
	}
	entries := in.queue.entries
	in.queue = queue{}
	counts.Delivered.Add(uint64(len(entries)))
	return entries
}
