package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Links holds this cell's state towards each cell, including itself. Change it with Tx.UpdateLink.
var Links = table.Declare(&table.Table[wire.CellLink]{
	ID: 61, Name: "links", Code: table.Message[wire.CellLink], Cached: true,
	Key: func(k table.Key, l *wire.CellLink) table.Key { return k.Uint(uint64(l.GetCell())) },
})

// boundMessages indexes the pending batches of all links.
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

// IsBound reports whether an outgoing message is in a pending batch.
func (c Cells) IsBound(m *wire.Message) bool { return c.r.bound.ids[m.GetId()] }

// HasBoundMessages reports whether a pending batch has a message for an inbox.
func (c Cells) HasBoundMessages(inbox string) bool { return c.r.bound.inboxes[inbox] > 0 }

// Link returns the state towards a cell, or nil.
func (c Cells) Link(cell uint32) *wire.CellLink {
	return Links.Get(c.r, table.NewKey().Uint(uint64(cell)))
}

// UpdateLink replaces the link to a cell by a changed copy. change may replace the copy's lists, but not modify them.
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

// RemoveLink removes the link to a cell, if there is one.
func (tx *Tx) RemoveLink(cell uint32) {
	tx.bound.unbind(Links.Delete(tx, &wire.CellLink{Cell: cell}).GetBatch())
}
