package store

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Cells reads the state of cells. It is valid as long as its Store is. The messages that it returns must
// not be modified.
type Cells struct{ s *Store }

// Cells returns the reader of the state of cells.
func (s *Store) Cells() Cells { return Cells{s} }

// Enabled reports whether the cluster has ever had a second cell. Until then the other methods describe a
// first cell that is the home of all slots, and has no record.
func (c Cells) Enabled() bool { return c.s.cells.row != nil }

// ID returns this cell's id.
func (c Cells) ID() uint32 { return c.s.cells.id() }

// Row returns this cell's own state, or nil.
func (c Cells) Row() *wire.CellRow { return c.s.cells.row }

// List returns the list of all cells as this cell knows it, or nil.
func (c Cells) List() *wire.CellList { return c.s.cells.list() }

// OpenClockUS returns the open clock at the last entry, and OpenClockOffsetUS its lead over log time.
func (c Cells) OpenClockUS() uint64 { return c.s.openClockUS() }

// OpenClockOffsetUS returns the open clock minus log time.
func (c Cells) OpenClockOffsetUS() uint64 { return c.s.cells.row.GetClockOffsetUs() }

// Record returns the record of this cell, or the roster's copy of another cell's. It returns nil for an
// unknown cell.
func (c Cells) Record(id uint32) *wire.CellRecord {
	if id != c.ID() || !c.Enabled() {
		return c.s.cells.roster.records[id]
	}
	r := proto.CloneOf(c.s.cells.record())
	r.FeatureLevel = c.s.featureLevel
	if c.Recovering() {
		r.Version = 0 // no roster copies it
	}
	c.s.workers.Scan(func(w *worker) bool {
		r.Workers = append(r.Workers, &wire.WorkerRow{
			Id: w.id, Name: w.name, Incarnation: w.incarnation, Endpoint: w.endpoint(), Zone: w.zone, Capacity: w.capacity,
			State: w.state, Version: w.version, StateVersion: w.stateVersion,
		})
		return true
	})
	for _, other := range c.Others() {
		if c.hasReleased(other) {
			r.Released = append(r.Released, other.GetId())
		}
	}
	if id == wire.FirstCell {
		r.Settings = c.s.settings()
	}
	if r.Retired {
		r.Epochs = c.s.epochs
	}
	return r
}

// Others returns the roster's records, sorted by id.
func (c Cells) Others() []*wire.CellRecord {
	records := c.s.cells.roster.records
	list := make([]*wire.CellRecord, 0, len(records))
	for _, id := range slices.Sorted(maps.Keys(records)) {
		list = append(list, records[id])
	}
	return list
}

// Versions returns the versions of this cell's record and of the roster's records, sorted by cell. It omits
// this cell's while that is recovering.
func (c Cells) Versions() (list []*wire.CellVersion) {
	if !c.Enabled() {
		return nil
	}
	for _, r := range append(c.Others(), c.s.cells.record()) {
		if r.GetId() != c.ID() || !c.Recovering() {
			list = append(list, &wire.CellVersion{Cell: r.GetId(), Version: r.GetVersion()})
		}
	}
	slices.SortFunc(list, func(a, b *wire.CellVersion) int { return int(a.Cell) - int(b.Cell) })
	return list
}

// ForeignWorker returns a worker of another cell, and that cell. The row is nil if the roster has no such worker.
func (c Cells) ForeignWorker(id string) (row *wire.WorkerRow, cell uint32) {
	w := c.s.cells.roster.workers[id]
	return w.row, w.cell
}

// AnyWorker returns the row of a worker of this cell or of another one, or nil.
func (c Cells) AnyWorker(id string) *wire.WorkerRow {
	if w := c.s.Worker(id); w != nil {
		return w
	}
	return c.s.cells.roster.workers[id].row
}

// IsValidCaller reports whether o is a valid incarnation of a worker of any cell, as far as this cell knows (C8).
func (c Cells) IsValidCaller(o *wire.Owner) bool { return c.s.isValidCaller(ownerOf(o)) }

// CellOf returns this cell if it has the session or may say that the session does not exist. Otherwise it
// returns the cell to try next, with here false. That may be this cell while the roster is incomplete.
func (c Cells) CellOf(session string) (cell uint32, here bool) {
	if c.Enabled() && !c.s.hasRow(session) {
		if cell, elsewhere := c.s.cells.otherCellOf(session); elsewhere {
			return cell, false
		}
	}
	return c.ID(), true
}

// HasSlots reports whether a cell has slots, or expects some.
func (c Cells) HasSlots(cell uint32) bool {
	r := c.s.cells.roster.records[cell]
	if cell == c.ID() {
		r = c.s.cells.record()
	}
	return len(r.GetSlots()) > 0 || r.GetIncoming() != nil
}

// HomeOf returns the cell with the newest claim on a slot.
func (c Cells) HomeOf(slot uint32) uint32 { return c.s.cells.roster.claimOn(slot).cell }

// SessionsIn counts the rows in the slots of a handoff.
func (c Cells) SessionsIn(h *wire.Handoff) (n int) {
	for _, count := range c.s.cells.sessionsIn[h.GetFirst() : h.GetFirst()+h.GetCount()] {
		n += int(count)
	}
	return n
}

// Exported returns the number of parcels.
func (c Cells) Exported() int { return c.s.cells.exported.Len() }

// HasExported reports whether the cell keeps a parcel of the session.
func (c Cells) HasExported(session string) bool {
	_, ok := c.s.cells.exported.Get(session)
	return ok
}

// HasImported reports whether the incoming handoff has brought the session.
func (c Cells) HasImported(session string) bool { return c.s.cells.imported.Contains(session) }

// ExportedAfter returns up to limit ids of parcels that follow after, in order.
func (c Cells) ExportedAfter(after string, limit int) (ids []string) {
	c.s.cells.exported.Ascend(after+"\x00", func(id string, _ *wire.Parcel) bool {
		ids = append(ids, id)
		return len(ids) < limit
	})
	return ids
}

// IsEmpty reports whether this cell has no slot, no handoff and no outgoing message, so that it may retire.
func (c Cells) IsEmpty() bool {
	own := c.s.cells.record()
	return c.Enabled() && len(own.GetSlots()) == 0 && own.GetIncoming() == nil && c.OutgoingMessages() == 0
}

// hasReleased reports whether another cell is retired, and this cell needs no response from it any more.
func (c Cells) hasReleased(other *wire.CellRecord) bool {
	outgoing := c.s.cells.record().GetOutgoing()
	return other.GetRetired() && len(c.Link(other.GetId()).GetBatch()) == 0 && (outgoing == nil || outgoing.GetTarget() != other.GetId())
}

// CanRemove reports whether a cell is retired, and released by all cells that may have sent it anything.
func (c Cells) CanRemove(id uint32) bool {
	records := c.s.cells.roster.records
	return c.hasReleased(records[id]) && !slices.ContainsFunc(c.List().GetMembers(), func(m *wire.CellMember) bool {
		r := records[m.GetId()]
		return m.GetId() != c.ID() && m.GetState() != wire.CellState_CELL_STATE_NEW && !r.GetRetired() && !slices.Contains(r.GetReleased(), id)
	})
}

// Link returns the state towards a cell, or nil.
func (c Cells) Link(cell uint32) *wire.CellLink { return c.s.cells.links[cell] }
