// Package push delivers a session's committed pushes to its clients, in order and with flow control (P5).
//
// A session has one sequence of pushes, whose end is in its Outbox. Each client has a Cursor in that sequence. A client
// gets the pushes that are for all, for its member or for its tab. The others are hidden from it: one frame stands for
// each run of them, so the client can tell them from lost pushes, and acknowledges them.
//
// The package has no lock, goroutine or clock. The session's mutex guards all its values.
package push

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Outbox is an activation's copy of the session's latest pushes, which the store keeps until the attached clients have
// acknowledged them. The store decides when pushes leave the outbox, and reports its size in each result.
type Outbox struct {
	epoch uint64
	next  uint64 // seq of the next push
	size  uint64 // the number of pushes in the outbox
	// inMemory holds the newest pushes of the outbox. For a large session it lacks those from before the activation,
	// which are read from the History.
	inMemory  []*wire.Push
	lastFrame *wire.ServerFrame // shared by all recipients of its push
}

// NewOutbox returns the outbox of a session's row.
func NewOutbox(row *wire.SessionRow) Outbox {
	pushes := slices.Clone(row.GetOutbox())
	return Outbox{epoch: row.GetEpoch(), next: row.GetPushNext(), size: uint64(row.GetOutboxPushes()), inMemory: pushes}
}

// First returns the seq of the first push in the outbox, or Last()+1 if the outbox is empty.
func (o *Outbox) First() uint64 { return o.next - o.size }

// Last returns the seq of the session's last push.
func (o *Outbox) Last() uint64 { return o.next - 1 }

// IsEmpty reports whether the store keeps no push for the attached clients.
func (o *Outbox) IsEmpty() bool { return o.size == 0 }

// Add appends the pushes of a committed Write. Call Resize afterwards.
func (o *Outbox) Add(w *wire.Write) {
	for i, p := range w.GetPushes() {
		o.inMemory = append(o.inMemory, &wire.Push{Seq: o.next, Payload: p, Recipient: w.RecipientOf(i)})
		o.next++
	}
}

// Resize sets the number of pushes in the outbox to the number that the store has reported, and drops the oldest pushes
// beyond it.
func (o *Outbox) Resize(size uint32) {
	o.size = uint64(size)
	kept := o.inMemoryAfter(o.First() - 1)
	clear(o.inMemory[:len(o.inMemory)-len(kept)]) // or the array would keep their payloads
	o.inMemory = kept
}

// Bytes returns about how much memory the pushes take.
func (o *Outbox) Bytes() int {
	bytes := 0
	for _, p := range o.inMemory {
		bytes += len(p.GetPayload()) + wire.EntryOverheadBytes
	}
	return max(bytes, len(o.lastFrame.GetPush().GetPayload()))
}

// firstInMemory returns the seq of the oldest push in memory, or o.next if there is none.
func (o *Outbox) firstInMemory() uint64 { return o.next - uint64(len(o.inMemory)) }

func (o *Outbox) inMemoryAfter(seq uint64) []*wire.Push {
	n := min(o.Last()-min(seq, o.Last()), uint64(len(o.inMemory)))
	return o.inMemory[uint64(len(o.inMemory))-n:]
}

// frame returns the frame that delivers p to a client.
func (o *Outbox) frame(p *wire.Push) *wire.ServerFrame {
	if o.lastFrame.GetPush().GetSeq() != p.GetSeq() {
		o.lastFrame = &wire.ServerFrame{
			Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: p.GetSeq(), Epoch: o.epoch, Payload: p.GetPayload()}},
		}
	}
	return o.lastFrame
}
