package worker

import "github.com/baton-cluster/baton/internal/wire"

// outbox is an activation's copy of the session's latest pushes, which the store keeps until the attached clients have
// acknowledged them. The store decides when pushes leave the outbox, and reports its size in each result.
type outbox struct {
	next uint64 // seq of the next push
	size uint64 // the number of pushes in the outbox
	// last holds the newest pushes of the outbox. For a large session it lacks those from before the activation, which
	// are read from the local replica.
	last []*wire.Push
}

// firstSeq returns the seq of the first push in the outbox, or next if it is empty.
func (o *outbox) firstSeq() uint64 { return o.next - o.size }

// firstSeqInMemory returns the seq of the oldest push that the activation has in memory, or o.next if it has none.
// Earlier pushes must be read from the local replica.
func (o *outbox) firstSeqInMemory() uint64 { return o.next - uint64(len(o.last)) }

// inMemoryAfter returns the pushes that the activation has in memory after the given seq.
func (o *outbox) inMemoryAfter(seq uint64) []*wire.Push {
	n := min(o.next-1-min(seq, o.next-1), uint64(len(o.last)))
	return o.last[uint64(len(o.last))-n:]
}

// add appends the pushes of a Write. Call resize afterwards.
func (o *outbox) add(w *wire.Write) {
	for i, p := range w.GetPushes() {
		o.last = append(o.last, &wire.Push{Seq: o.next, Payload: p, Recipient: w.RecipientOf(i)})
		o.next++
	}
}

// resize sets the number of pushes in the outbox to the number that the store has reported, and drops the oldest pushes
// beyond it.
func (o *outbox) resize(size uint32) {
	o.size = uint64(size)
	o.last = o.inMemoryAfter(o.firstSeq() - 1)
}
