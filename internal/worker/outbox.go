package worker

import "github.com/baton-cluster/baton/internal/wire"

// outbox is an activation's copy of the end of its session's log of pushes. The store decides which pushes leave it.
type outbox struct {
	next uint64 // seq of the next push
	size uint64 // the number of pushes in the outbox
	// last holds the last of these pushes. It lacks only those that a partial row has left out.
	last []*wire.Push
}

// firstSeq returns the seq of the first push in the outbox, or next if it is empty.
func (o *outbox) firstSeq() uint64 { return o.next - o.size }

// firstSeqInMemory is firstSeq for last. All earlier pushes must be read from the replica.
func (o *outbox) firstSeqInMemory() uint64 { return o.next - uint64(len(o.last)) }

// inMemoryAfter returns the pushes in last whose seqs are above seq.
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

// resize drops the oldest pushes beyond the size that a result has reported.
func (o *outbox) resize(size uint32) {
	o.size = uint64(size)
	o.last = o.inMemoryAfter(o.firstSeq() - 1)
}
