package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Links holds one row for each cell, including this one, with the state of the exchange of messages with that cell: the
// numbers of the last batches sent and received, and the batch that is not yet confirmed. Change it with Tx.UpdateLink.
var Links = table.Declare(&table.Table[wire.CellLink]{
	ID: 61, Name: "links", Code: table.Message[wire.CellLink], Cached: true,
	Key: func(k table.Key, l *wire.CellLink) table.Key { return k.Uint(uint64(l.GetCell())) },
})

// boundMessages indexes, in memory, the outgoing messages that are part of a batch that was dispatched to a cell and is
// not yet confirmed. ids has their ids, and inboxes counts them by the session that they go to.
type boundMessages struct {
	ids     map[uint64]bool
	inboxes map[string]int
}

func readBoundMessages(r *Reader) boundMessages {
	b := boundMessages{map[uint64]bool{}, map[string]int{}}
	for l := range Links.All(r) {
		b.bind(l.GetBatch())
	}
	return b
}

func (b boundMessages) bind(batch []*wire.MessageRef) {
	for _, ref := range batch {
		b.ids[ref.GetId()] = true
		b.inboxes[ref.GetInbox()]++
	}
}

func (b boundMessages) unbind(batch []*wire.MessageRef) {
	for _, ref := range batch {
		delete(b.ids, ref.GetId())
		if b.inboxes[ref.GetInbox()]--; b.inboxes[ref.GetInbox()] == 0 {
			delete(b.inboxes, ref.GetInbox())
		}
	}
}

// IsBound reports whether an outgoing message is part of a batch that was dispatched to a cell and is not yet
// confirmed. Such a message must not be sent anywhere else.
func (c Cells) IsBound(m *wire.Message) bool { return c.r.bound.ids[m.GetId()] }

// HasBoundMessages reports whether a message for the given session is part of a batch that was dispatched to a cell and
// is not yet confirmed.
func (c Cells) HasBoundMessages(inbox string) bool { return c.r.bound.inboxes[inbox] > 0 }

// Link returns the state of this cell's exchange of messages with the given cell, or nil if there has been none.
func (c Cells) Link(cell uint32) *wire.CellLink {
	return Links.Get(c.r, table.NewKey().Uint(uint64(cell)))
}

// UpdateLink calls change with a shallow copy of the state of the exchange with a cell, and stores the copy. It creates
// the row if needed. The callback may replace the copy's slices, but must not modify their elements, which readers
// share.
func (tx *Tx) UpdateLink(cell uint32, change func(*wire.CellLink)) {
	old := tx.Cells().Link(cell)
	next := &wire.CellLink{
		Cell: cell, Expected: old.GetExpected(), Sent: old.GetSent(), SentVersion: old.GetSentVersion(), Batch: old.GetBatch(),
		Received: old.GetReceived(), Receipts: old.GetReceipts(), Inboxes: old.GetInboxes(), FencedUs: old.GetFencedUs(),
	}
	change(next)
	Links.Put(tx, next)
	tx.bound.unbind(old.GetBatch())
	tx.bound.bind(next.GetBatch())
}

// RemoveLink deletes the state of the exchange of messages with a cell, if there is any.
func (tx *Tx) RemoveLink(cell uint32) {
	tx.bound.unbind(Links.Delete(tx, &wire.CellLink{Cell: cell}).GetBatch())
}
