package store

import (
	"bytes"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetAddCell, applyAddCell, properties{1, afterInit, firstCellOnly, waitsForRecovery, followersLag})
	declare((*wire.Command).GetSetCellState, applySetCellState, properties{1, afterInit, firstCellOnly, waitsForRecovery, followersLag})
	declare((*wire.Command).GetPauseHandoffs, applyPauseHandoffs, properties{1, afterInit, firstCellOnly, waitsForRecovery, followersLag})
	declare((*wire.Command).GetRetireCell, applyRetireCell, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
	declare((*wire.Command).GetRemoveCell, applyRemoveCell, properties{1, afterInit, firstCellOnly, waitsForRecovery, followersLag})
	declare((*wire.Command).GetCopyRoster, applyCopyRoster, properties{1, afterInit, anyCell, runsInRecovery, followersAwait})
}

// See internal/leader/cells/DESIGN.md for the protocol between cells, and for the invariants C1 to C12.

// beginAsCell makes a new log that of a further cell.
func beginAsCell(tx *state.Tx, c *wire.NewCell) {
	tx.RaiseEpochs(c.GetEpochs())
	tx.SetCellRow(&wire.CellRow{Record: &wire.CellRecord{Id: c.GetId(), Name: c.GetName()}, LogId: c.GetLogId()})
	tx.PublishRecord(func(*wire.CellRecord) {})
}

func applyAddCell(tx *state.Tx, c *wire.AddCell, res *wire.Result) {
	members := tx.Cells().List().GetMembers()
	switch same := slices.IndexFunc(members, func(m *wire.CellMember) bool { return m.GetName() == c.GetName() }); {
	case wire.CheckCellName(c.GetName()) != nil || !validLabel(c.GetLogId()):
		res.Code = wire.Code_BAD_REQUEST
	case same >= 0 && bytes.Equal(members[same].GetLogId(), c.GetLogId()):
		res.Duplicate, res.Cell, res.Epoch = true, members[same].GetId(), tx.Epochs()
	case same >= 0 || c.GetName() == wire.FirstCellName:
		res.Code = wire.Code_NAME_IN_USE
	case len(members) >= wire.CellsMax:
		res.Code = wire.Code_TOO_MANY
	default:
		res.Cell, res.Epoch = addCell(tx, c), tx.Epochs()
	}
}

// addCell lists a cell under the next id whose residue class is free; see state.Tx.SkipToOwnFirstEpoch.
func addCell(tx *state.Tx, c *wire.AddCell) (id uint32) {
	if !tx.Cells().Enabled() {
		tx.SetCellRow(&wire.CellRow{Record: &wire.CellRecord{
			Name:  wire.FirstCellName,
			Slots: []*wire.SlotRange{{Count: wire.Slots}},
			Cells: &wire.CellList{
				NextId:  1,
				Members: []*wire.CellMember{{Name: wire.FirstCellName, State: wire.CellState_CELL_STATE_ACTIVE}},
			},
		}})
	}
	tx.PublishRecord(func(r *wire.CellRecord) {
		list := r.Cells
		sameClass := func(m *wire.CellMember) bool { return m.GetId()%wire.CellsMax == id%wire.CellsMax }
		for id = list.NextId; slices.ContainsFunc(list.Members, sameClass); {
			id++
		}
		list.NextId = id + 1
		list.Members = append(
			list.Members,
			&wire.CellMember{Id: id, Name: c.GetName(), LogId: c.GetLogId(), State: wire.CellState_CELL_STATE_NEW},
		)
	})
	return id
}

func applySetCellState(tx *state.Tx, c *wire.SetCellState, res *wire.Result) {
	id, to := c.GetCell(), c.GetState()
	switch member := tx.Cells().List().Member(id); {
	case member == nil:
		res.Code = wire.Code_UNKNOWN_CELL
	case member.GetState() == to:
		res.Duplicate = true
	case id == wire.FirstCell || to != wire.CellState_CELL_STATE_ACTIVE && to != wire.CellState_CELL_STATE_LEAVING:
		res.Code = wire.Code_BAD_REQUEST
	case member.GetState() == wire.CellState_CELL_STATE_NEW && to == wire.CellState_CELL_STATE_LEAVING:
		removeCell(tx, id) // it has never had a slot, so it need not respond
	default:
		tx.PublishRecord(func(r *wire.CellRecord) { r.Cells.Member(id).State = to })
	}
}

func applyPauseHandoffs(tx *state.Tx, c *wire.PauseHandoffs, res *wire.Result) {
	if res.Duplicate = !tx.Cells().Enabled() || tx.Cells().List().GetPaused() == c.GetPaused(); !res.Duplicate {
		tx.PublishRecord(func(r *wire.CellRecord) { r.Cells.Paused = c.GetPaused() })
	}
}

func applyRetireCell(tx *state.Tx, _ *wire.RetireCell, res *wire.Result) {
	switch cells := tx.Cells(); {
	case cells.ID() == wire.FirstCell:
		res.Code = wire.Code_BAD_REQUEST
	case cells.Own().GetRetired():
		res.Duplicate = true
	case !cells.IsEmpty():
		res.Code = wire.Code_SESSIONS_LEFT
	default:
		tx.PublishRecord(func(r *wire.CellRecord) { r.Retired = true })
	}
}

func applyRemoveCell(tx *state.Tx, c *wire.RemoveCell, res *wire.Result) {
	switch cells := tx.Cells(); {
	case cells.List().Member(c.GetCell()) == nil:
		res.Duplicate = true
	case !cells.CanRemove(c.GetCell()):
		res.Code = wire.Code_RETRY
	default:
		removeCell(tx, c.GetCell())
	}
}

func removeCell(tx *state.Tx, id uint32) {
	tx.RaiseEpochs(tx.Cells().Copy(id).GetEpochs()) // a later cell may get its residue class
	tx.PublishRecord(func(r *wire.CellRecord) {
		r.Cells.Members = slices.DeleteFunc(r.Cells.Members, func(m *wire.CellMember) bool { return m.GetId() == id })
	})
	dropRemovedCells(tx)
}

func applyCopyRoster(tx *state.Tx, c *wire.CopyRoster, res *wire.Result) {
	cells := tx.Cells()
	if !cells.Enabled() || slices.ContainsFunc(c.GetRecords(), func(r *wire.CellRecord) bool { return !state.IsValidRecord(r) }) {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if c.GetRevocationsVersion() != 0 {
		copyRevocations(tx, c, res)
		return
	}
	tx.RaiseOpenClock(c.GetClockUs())
	res.Duplicate = true
	for _, r := range c.GetRecords() {
		old := cells.Copy(r.GetId())
		if r.GetId() == cells.ID() || r.GetVersion() <= old.GetVersion() || cells.List().HasRemoved(r.GetId()) {
			continue
		}
		res.Duplicate = false
		tx.ReplaceCopy(r.GetId(), r)
		adoptSettings(tx, r)
		if r.GetRetired() != old.GetRetired() {
			tx.PublishRecord(nil) // it may have released that cell
		}
	}
	if !res.Duplicate {
		dropRemovedCells(tx)
		dropAbandonedArrival(tx)
		tx.Emit(Event{Kind: EventCells})
	}
}

// dropRemovedCells drops the records and links of removed cells, and rebuilds the claims.
func dropRemovedCells(tx *state.Tx) {
	list := tx.Cells().List()
	for _, r := range tx.Cells().Others() {
		if list.HasRemoved(r.GetId()) {
			tx.ReplaceCopy(r.GetId(), nil)
			tx.RemoveLink(r.GetId())
			tx.PublishRecord(nil) // it no longer lists that cell as released
		}
	}
	tx.RebuildClaims()
}
