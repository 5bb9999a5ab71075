package store

import (
	"maps"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Until a batch of messages is settled, only the link of the accepting cell shows that it was delivered. A session
// that leaves that cell takes the effects of its messages along, so they outlast a restore of the cell, and the
// receipts must too (C12). The cell's record carries them: the target has that record before it imports the session
// (C8), and a recovering cell gets it back.

// publishReceipts adds to this cell's record the last batch of each link that has brought the session a message.
func (s *Store) publishReceipts(session string) {
	hash := wire.SessionHash(session)
	for _, cell := range slices.Sorted(maps.Keys(s.cells.links)) {
		link := s.cells.links[cell]
		if cell == s.cells.id() || !slices.Contains(link.GetInboxes(), hash) {
			continue
		}
		s.updateLink(cell, func(l *wire.CellLink) { l.Inboxes = nil })
		s.publishRecord(func(r *wire.CellRecord) {
			r.Received = slices.DeleteFunc(r.Received, func(old *wire.CellLink) bool {
				return old.GetCell() == cell || old.GetReceived() != s.cells.links[old.GetCell()].GetReceived() // that batch is settled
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
