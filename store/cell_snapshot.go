package store

import (
	"maps"
	"slices"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// cellSnapshot is the part of a Snapshot that concerns cells.
type cellSnapshot struct {
	row      *wire.CellRow
	roster   []*wire.CellRecord
	links    map[uint32]*wire.CellLink
	exported *btree.Map[string, *wire.Parcel]
	imported *btree.Set[string]
	outgoing *btree.BTreeG[*message]
}

func (s *Store) snapshotCells() cellSnapshot {
	c := &s.cells
	return cellSnapshot{c.row, s.Cells().Others(), maps.Clone(c.links), c.exported.Copy(), c.imported.Copy(), c.outgoing.byInbox.Copy()}
}

func (w *recordWriter) writeCells(c cellSnapshot) {
	if c.row == nil {
		return
	}
	w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Cell{Cell: c.row}})
	for _, r := range c.roster {
		w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_RosterRecord{RosterRecord: r}})
	}
	c.exported.Scan(func(_ string, p *wire.Parcel) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Exported{Exported: p}})
	})
	c.imported.Scan(func(id string) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Imported{Imported: id}})
	})
	c.outgoing.Scan(func(m *message) bool {
		return w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_OutgoingMessage{OutgoingMessage: m.proto()}})
	})
	for _, id := range slices.Sorted(maps.Keys(c.links)) {
		w.writeRecord(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Link{Link: c.links[id]}})
	}
}

// loadCellRecord loads one of the records that writeCells writes.
func (l *loader) loadCellRecord(rec *wire.SnapshotRecord) error {
	s := l.s
	sum, used := s.sum, s.used
	if err := l.checkOrder(sectionCells, "", l.records); err != nil {
		return err
	}
	if (s.cells.row == nil) != (rec.GetCell() != nil) || !l.addCellRecord(rec) {
		return errContentf("the state of cells is inconsistent")
	}
	l.sum ^= sum ^ s.sum
	l.used += s.used - used
	s.used, s.events = used, nil // used is already loaded from the cluster record
	return nil
}

// addCellRecord adds a record to the store, unless it is repeated or invalid.
func (l *loader) addCellRecord(rec *wire.SnapshotRecord) (ok bool) {
	s, c := l.s, &l.s.cells
	switch k := rec.GetKind().(type) {
	case *wire.SnapshotRecord_Cell:
		if ok = k.Cell.GetRecord() != nil && isValidRecord(k.Cell.GetRecord()); ok {
			s.setCellRow(k.Cell)
			c.roster.rebuildClaims(c.record())
		}
	case *wire.SnapshotRecord_RosterRecord:
		if ok = isValidRecord(k.RosterRecord) && c.roster.records[k.RosterRecord.GetId()] == nil; ok {
			s.replaceRecord(nil, k.RosterRecord)
			c.roster.rebuildClaims(c.record())
		}
	case *wire.SnapshotRecord_Exported:
		if id := k.Exported.GetRow().GetId(); !s.hasRow(id) && !s.Cells().HasExported(id) {
			s.addParcel(k.Exported)
			return true
		}
	case *wire.SnapshotRecord_Imported:
		if ok = !c.imported.Contains(k.Imported); ok {
			s.markImported(k.Imported)
		}
	case *wire.SnapshotRecord_OutgoingMessage:
		if ok = k.OutgoingMessage.GetId() <= s.epochs; ok {
			s.addOutgoing(messageOf(k.OutgoingMessage))
		}
	case *wire.SnapshotRecord_Link:
		ok = c.links[k.Link.GetCell()] == nil && !slices.ContainsFunc(k.Link.GetBatch(), func(ref *wire.MessageRef) bool {
			_, exists := c.outgoing.byInbox.Get(outgoingKey(ref.GetInbox(), ref.GetId()))
			return !exists
		})
		if ok {
			s.addLink(k.Link)
		}
	}
	return ok
}
