package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A cell that accepts a batch of messages from another cell stores a receipt for each message, so that a repeat of the
// batch delivers nothing. If the cell is restored to an older state, it loses the receipts together with the messages'
// effects, and the repeat is harmless. But a session that has meanwhile moved to another cell keeps those effects, so
// the receipts must survive the restore too (C12). The cell therefore publishes them in its record, of which the other
// cells have copies. The target of the move has that record before it imports the session (C8), and a recovering cell
// gets its record back.

// publishReceipts is called when a session leaves this cell. For each other cell whose last batch of messages has
// reached the session, it copies the batch's receipts into the record that this cell publishes to all cells. The
// receipts then survive a restore of this cell, so that a repeat of the batch does not reach the session twice (C12).
func publishReceipts(tx *state.Tx, session string) {
	cells, hash := tx.Cells(), wire.SessionHash(session)
	for _, link := range slices.Collect(state.Links.All(tx)) {
		cell := link.GetCell()
		if cell == cells.ID() || !slices.Contains(link.GetInboxes(), hash) {
			continue
		}
		tx.UpdateLink(cell, func(l *wire.CellLink) { l.Inboxes = nil })
		tx.PublishRecord(func(r *wire.CellRecord) {
			r.Received = slices.DeleteFunc(r.Received, func(old *wire.CellLink) bool {
				return old.GetCell() == cell || old.GetReceived() != cells.Link(old.GetCell()).GetReceived() // that batch is settled
			})
			r.Received = append(r.Received, &wire.CellLink{Cell: cell, Received: link.GetReceived(), Receipts: link.GetReceipts()})
		})
	}
}

// regainReceipts updates l, a recovering cell's state of the exchange of messages with another cell, so that a batch of
// messages that the former log has accepted is not delivered again. The repeat of such a batch is refused, or gets its
// original receipts. p is the other cell's report of what it has sent, and own is this cell's record, with the receipts
// that the former log had published.
func regainReceipts(l *wire.CellLink, p *wire.CellReport, own *wire.CellRecord) {
	sent, settled := p.GetLink().GetSent(), p.GetLink().GetSent()
	if p.GetBatchPending() {
		settled--
	}
	i := slices.IndexFunc(own.GetReceived(), func(r *wire.CellLink) bool { return r.GetCell() == l.GetCell() && r.GetReceived() == sent })
	switch {
	case l.Received == sent:
	case i >= 0:
		l.Received, l.Receipts, l.Inboxes = sent, own.Received[i].GetReceipts(), nil
	// l.Received is higher than settled if the other cell has lost commits too.
	case l.Received != settled:
		l.Received, l.Receipts, l.Inboxes = settled, nil, nil
	}
}
