package store

import (
	"bytes"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// The state of cells is small or short-lived, so it is kept as immutable protobuf messages. See
// internal/leader/cells/DESIGN.md for the protocol and for the invariants C1 to C12.

// cellState is the part of the state that concerns cells.
type cellState struct {
	row    *wire.CellRow // nil until the cluster has had a second cell
	roster roster
	links  map[uint32]*wire.CellLink
	// exported holds the parcels of the outgoing handoff, and imported the ids of the sessions that the
	// incoming handoff has brought. Their hashes and bytes are totalled, so that they are dropped in constant time.
	exported                   btree.Map[string, *wire.Parcel]
	imported                   btree.Set[string]
	exportedSum, exportedBytes uint64
	importedSum                uint64
	outgoing                   outgoingMessages
	sessionsIn                 [wire.Slots]uint32 // counts the rows of each slot
}

// record returns the stored fields of this cell's record, or nil.
func (c *cellState) record() *wire.CellRecord { return c.row.GetRecord() }

func (c *cellState) id() uint32 { return c.record().GetId() }

// list returns the list of all cells, or nil.
func (c *cellState) list() *wire.CellList {
	if c.id() == wire.FirstCell {
		return c.record().GetCells()
	}
	return c.roster.records[wire.FirstCell].GetCells()
}

// updateCellRow replaces the cell's row by a changed copy.
func (s *Store) updateCellRow(change func(*wire.CellRow)) {
	next := proto.CloneOf(s.cells.row)
	change(next)
	s.setCellRow(next)
}

func (s *Store) setCellRow(row *wire.CellRow) {
	if old := s.cells.row; old != nil {
		s.sum ^= hashProto(tagCell, old)
	}
	s.cells.row = row
	s.sum ^= hashProto(tagCell, row)
}

// publishRecord changes this cell's record, and raises its version. change is nil if only derived fields
// have changed.
func (s *Store) publishRecord(change func(*wire.CellRecord)) {
	if s.cells.row == nil {
		return
	}
	s.updateCellRow(func(row *wire.CellRow) {
		if row.Record.Version++; change != nil {
			change(row.Record)
		}
		if row.Record.Id == wire.FirstCell {
			row.Record.UnixOffsetUs = s.unixOffsetUS()
		}
	})
	if change != nil {
		s.cells.roster.rebuildClaims(s.cells.record())
	}
	s.emitEvent(Event{Kind: EventCells})
}

// updateLink replaces the link to a cell by a changed copy.
func (s *Store) updateLink(cell uint32, change func(*wire.CellLink)) {
	next := &wire.CellLink{Cell: cell}
	if old := s.cells.links[cell]; old != nil {
		next = &wire.CellLink{
			Cell: cell, Expected: old.Expected, Sent: old.Sent, SentVersion: old.SentVersion, Batch: old.Batch,
			Received: old.Received, Receipts: old.Receipts, Inboxes: old.Inboxes, FencedUs: old.FencedUs,
		}
	}
	change(next)
	s.removeLink(cell)
	s.addLink(next)
}

func (s *Store) addLink(l *wire.CellLink) {
	s.cells.links[l.GetCell()] = l
	s.sum ^= hashProto(tagLink, l)
	s.cells.outgoing.bind(l.GetBatch())
}

func (s *Store) removeLink(cell uint32) {
	if old := s.cells.links[cell]; old != nil {
		delete(s.cells.links, cell)
		s.sum ^= hashProto(tagLink, old)
		s.cells.outgoing.unbind(old.GetBatch())
	}
}

// openClockUS returns the time against which deadlines of Opens are checked (C7).
func (s *Store) openClockUS() uint64 { return saturatingAdd(s.timeUS, s.cells.row.GetClockOffsetUs()) }

// raiseOpenClock sets the open clock to us, if that is later.
func (s *Store) raiseOpenClock(us uint64) {
	if us > s.openClockUS() {
		s.updateCellRow(func(row *wire.CellRow) { row.ClockOffsetUs = us - s.timeUS })
	}
}

// reduceOpenClockLead takes a jump of log time out of the open clock's lead. Other cells may have raised the open
// clock by the outage already, which would then count twice and end the open tokens of all cells early.
func (s *Store) reduceOpenClockLead(jumpUS uint64) {
	if lead := s.cells.row.GetClockOffsetUs(); lead > 0 {
		s.updateCellRow(func(row *wire.CellRow) { row.ClockOffsetUs = lead - min(lead, jumpUS) })
	}
}

// skipToOwnFirstEpoch advances the counter until its next value is in this cell's residue class. So no two
// cells give sessions the same first epoch, by which other tables refer to them (C5).
func (s *Store) skipToOwnFirstEpoch() {
	if s.cells.row != nil {
		s.epochs += (uint64(s.cells.id()) - (s.epochs + 1)) % wire.CellsMax
	}
}

// beginAsCell makes a new log that of a further cell.
func (s *Store) beginAsCell(c *wire.NewCell) {
	s.epochs = max(s.epochs, c.GetEpochs())
	s.setCellRow(&wire.CellRow{Record: &wire.CellRecord{Id: c.GetId(), Name: c.GetName()}, LogId: c.GetLogId()})
	s.publishRecord(func(*wire.CellRecord) {})
}

func (s *Store) applyAddCell(c *wire.AddCell, res *wire.Result) {
	members := s.cells.list().GetMembers()
	same := slices.IndexFunc(members, func(m *wire.CellMember) bool { return m.GetName() == c.GetName() })
	switch {
	case s.cells.id() != wire.FirstCell:
		res.Code = wire.Code_OTHER_CELL
	case wire.CheckCellName(c.GetName()) != nil || !validLabel(string(c.GetLogId())):
		res.Code = wire.Code_BAD_REQUEST
	case same >= 0 && bytes.Equal(members[same].GetLogId(), c.GetLogId()):
		res.Duplicate, res.Cell, res.Epoch = true, members[same].GetId(), s.epochs
	case same >= 0 || c.GetName() == wire.FirstCellName:
		res.Code = wire.Code_NAME_IN_USE
	case len(members) >= wire.CellsMax:
		res.Code = wire.Code_TOO_MANY
	default:
		res.Cell, res.Epoch = s.addCell(c), s.epochs
	}
}

// addCell lists a cell under the next id whose residue class is free; see skipToOwnFirstEpoch.
func (s *Store) addCell(c *wire.AddCell) (id uint32) {
	if s.cells.row == nil {
		s.setCellRow(&wire.CellRow{Record: &wire.CellRecord{
			Name: wire.FirstCellName, Slots: []*wire.SlotRange{{Count: wire.Slots}},
			Cells: &wire.CellList{NextId: 1, Members: []*wire.CellMember{{Name: wire.FirstCellName, State: wire.CellState_CELL_STATE_ACTIVE}}},
		}})
	}
	s.publishRecord(func(r *wire.CellRecord) {
		list := r.Cells
		sameClass := func(m *wire.CellMember) bool { return m.GetId()%wire.CellsMax == id%wire.CellsMax }
		for id = list.NextId; slices.ContainsFunc(list.Members, sameClass); {
			id++
		}
		list.NextId = id + 1
		list.Members = append(list.Members, &wire.CellMember{Id: id, Name: c.GetName(), LogId: c.GetLogId(), State: wire.CellState_CELL_STATE_NEW})
	})
	return id
}

func (s *Store) applySetCellState(c *wire.SetCellState, res *wire.Result) {
	id, state := c.GetCell(), c.GetState()
	switch member := s.cells.list().Member(id); {
	case s.cells.id() != wire.FirstCell:
		res.Code = wire.Code_OTHER_CELL
	case member == nil:
		res.Code = wire.Code_UNKNOWN_CELL
	case member.GetState() == state:
		res.Duplicate = true
	case id == wire.FirstCell || state != wire.CellState_CELL_STATE_ACTIVE && state != wire.CellState_CELL_STATE_LEAVING:
		res.Code = wire.Code_BAD_REQUEST
	case member.GetState() == wire.CellState_CELL_STATE_NEW && state == wire.CellState_CELL_STATE_LEAVING:
		s.removeCell(id) // it has never had a slot, so it need not respond
	default:
		s.publishRecord(func(r *wire.CellRecord) { r.Cells.Member(id).State = state })
	}
}

func (s *Store) applyPauseHandoffs(c *wire.PauseHandoffs, res *wire.Result) {
	switch {
	case s.cells.id() != wire.FirstCell:
		res.Code = wire.Code_OTHER_CELL
	case s.cells.row == nil || s.cells.list().GetPaused() == c.GetPaused():
		res.Duplicate = true
	default:
		s.publishRecord(func(r *wire.CellRecord) { r.Cells.Paused = c.GetPaused() })
	}
}

func (s *Store) applyRetireCell(_ *wire.RetireCell, res *wire.Result) {
	switch own := s.cells.record(); {
	case s.cells.id() == wire.FirstCell:
		res.Code = wire.Code_BAD_REQUEST
	case own.GetRetired():
		res.Duplicate = true
	case !s.Cells().IsEmpty():
		res.Code = wire.Code_SESSIONS_LEFT
	default:
		s.publishRecord(func(r *wire.CellRecord) { r.Retired = true })
	}
}

func (s *Store) applyRemoveCell(c *wire.RemoveCell, res *wire.Result) {
	switch {
	case s.cells.id() != wire.FirstCell:
		res.Code = wire.Code_OTHER_CELL
	case s.cells.list().Member(c.GetCell()) == nil:
		res.Duplicate = true
	case !s.Cells().CanRemove(c.GetCell()):
		res.Code = wire.Code_RETRY
	default:
		s.removeCell(c.GetCell())
	}
}

func (s *Store) removeCell(id uint32) {
	s.epochs = max(s.epochs, s.cells.roster.records[id].GetEpochs()) // a later cell may get its residue class
	s.publishRecord(func(r *wire.CellRecord) {
		r.Cells.Members = slices.DeleteFunc(r.Cells.Members, func(m *wire.CellMember) bool { return m.GetId() == id })
	})
	s.dropRemovedCells()
}
