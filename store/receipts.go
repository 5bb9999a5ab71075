package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Until a batch of messages is settled, only the link of the accepting cell shows that it was delivered. A session
// that leaves that cell takes the effects of its messages along, so they outlast a restore of the cell, and the
// receipts must too (C12). The cell's record carries them: the target has that record before it imports the session
// (C8), and a recovering cell gets it back.

// publishReceipts adds to this cell's record the last batch of each link that has brought the session a message.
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

// regainReceipts makes a recovering cell's link refuse or answer the batches that its former log may have accepted.
// p is the report of the link's cell, and own is this cell's record with the receipts of the former log.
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
	case l.Received != settled: // it is higher if that cell has lost commits too
		l.Received, l.Receipts, l.Inboxes = settled, nil, nil
	}
}
