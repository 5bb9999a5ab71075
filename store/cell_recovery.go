package store

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

func init() {
	declare((*wire.Command).GetFenceCell, applyFenceCell,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetReconcileCell, applyReconcileCell,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetPurgeSessions, applyPurgeSessions,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
}

// This file has the commands with which a cell that was restored to an older state rejoins the other cells (C10). See
// "Recovery" in cells/DESIGN.md.

// purgeMax is the most sessions that one PurgeSessions command examines, so that applying it takes bounded time (S6). A
// recovery also visits the sessions in batches of this size.
const purgeMax = 1024

// BecomeEmptyCell fills the empty store s with the state of a cell that has the given name and no sessions. It serves
// to restore a cell of which no backup exists. The parameter other holds the backup of another cell, from which the
// cluster's id, keys and list of cells are copied. The caller must call RecoverAsNewCluster afterwards. BecomeEmptyCell
// fails with UNKNOWN_CELL if that backup lists no cell with the name.
func (s *Store) BecomeEmptyCell(other *Store, name string) error {
	cells := other.Cells()
	list := cells.List()
	i := slices.IndexFunc(list.GetMembers(), func(m *wire.CellMember) bool { return m.GetName() == name })
	if i < 0 {
		return wire.Errorf(wire.Code_UNKNOWN_CELL, "the backup does not list a cell %q: use a later backup", name)
	}
	own, from := &wire.CellRecord{Id: list.Members[i].GetId(), Name: name}, other.Cluster()
	tx := s.machine.Begin(other.Index(), 0)
	tx.RaiseEpochs(other.Epochs())
	tx.AdvanceTime(other.TimeUS())
	tx.UpdateCluster(func(row *wire.ClusterRow) {
		row.ClusterId, row.RedisBudget, row.FeatureLevel, row.LeaseUs = from.ClusterId, from.RedisBudget, from.FeatureLevel, from.LeaseUs
		row.DiskBudget, row.Keys, row.WallClock = from.DiskBudget, from.Keys, from.WallClock
	})
	if own.Id == wire.FirstCell {
		own.Cells = list
	}
	tx.SetCellRow(&wire.CellRow{Record: own})
	for _, r := range append(cells.Others(), cells.Record(cells.ID())) {
		if r.GetId() != own.Id {
			tx.ReplaceCopy(r.GetId(), r)
		}
	}
	tx.RebuildClaims()
	s.machine.Commit()
	return nil
}

// takeParcelsBack undoes the export of the sessions that this cell was handing off to another cell, during a recovery.
// The cell still has a copy (a parcel) of each, and turns it into a session again, because the other cell may have lost
// the session. If the other cell turns out to be responsible for the session, PurgeSessions drops it later.
func (s *Store) takeParcelsBack(tx *state.Tx) {
	for ids := tx.Cells().ExportedAfter("", purgeMax); len(ids) > 0; ids = tx.Cells().ExportedAfter(ids[len(ids)-1], purgeMax) {
		for _, id := range ids {
			header, p := tx.TakeBack(id)
			addParcelContent(tx, header, p, nil)
			tx.Flush()
		}
		s.machine.CommitPart()
	}
}

// beginCellRecovery marks this cell as recovering, for RecoverAsNewCluster in a cluster of several cells. The cell then
// serves nothing until it has agreed with the other cells on which sessions are its own. Its handoff of sessions to
// another cell is ended, and so is a handoff from another cell that has brought no session yet. newCluster is set if
// the cluster's id changes too.
func beginCellRecovery(tx *state.Tx, b Recovery, newCluster bool) {
	cells := tx.Cells()
	// The settings in the copy of the first cell's record have the former cluster's keys.
	if old := cells.Copy(wire.FirstCell); old != nil && newCluster {
		now := proto.CloneOf(old)
		now.Settings = nil
		tx.ReplaceCopy(wire.FirstCell, now)
	}
	tx.UpdateCellRow(func(row *wire.CellRow) {
		r := row.Record
		row.LogId, row.Ceded, row.HoldUntilUs = b.LogID, nil, 0
		if row.Recovery == nil || row.Recovery.Reconciled {
			row.Recovery = &wire.CellRecovery{Version: r.Version}
		}
		r.RecoveredUs, r.Outgoing = max(b.Floor, r.RecoveredUs+1), nil
		if cells.Imported() == 0 {
			r.Incoming = nil
		}
	})
}

// applyFenceCell records that another cell is recovering, so that this cell refuses handoffs and messages from that
// cell's former log.
func applyFenceCell(tx *state.Tx, c *wire.FenceCell, res *wire.Result) {
	cell, cells := c.GetCell(), tx.Cells()
	switch known := cells.RecoveredUS(cell); {
	case !cells.Enabled() || cell == cells.ID():
		res.Code = wire.Code_BAD_REQUEST
	case cells.List().HasRemoved(cell):
		res.Code = wire.Code_UNKNOWN_CELL
	case c.GetRecoveredUs() < known:
		res.Code = wire.Code_STALE_EPOCH
	case c.GetRecoveredUs() == known:
		res.Duplicate = true
	default:
		tx.UpdateLink(cell, func(l *wire.CellLink) { l.FencedUs = c.GetRecoveredUs() })
		if h := cells.Own().GetIncoming(); h != nil && h.GetSource() == cell && cells.Imported() == 0 {
			tx.PublishRecord(func(r *wire.CellRecord) { r.Incoming = nil })
		}
	}
}

// applyReconcileCell decides which slots (hash buckets of session ids) a recovering cell keeps, from the reports of all
// other cells. It also raises the cell's counters above all values that its former log may have used.
func applyReconcileCell(tx *state.Tx, c *wire.ReconcileCell, res *wire.Result) {
	cells := tx.Cells()
	if res.Duplicate = !cells.Unreconciled(); res.Duplicate {
		return
	}
	if res.Code, res.Cell = cells.CheckReconcile(c); res.Code != wire.Code_OK {
		return
	}
	// base is far above each epoch, version and generation that any cell has seen.
	id, list, own := cells.ID(), cells.ListAfterRecovery(c.GetFormer()), cells.Report(cells.ID())
	base := own.GetHighest()
	for _, p := range c.GetReports() {
		base = max(base, p.GetHighest())
		tx.RaiseOpenClock(p.GetClockUs())
	}
	base += state.CellLeap
	if cells.HasLostSettings(c.GetFormer()) {
		adoptSettings(tx, c.GetFormer())
	} else {
		adoptSettings(tx, cells.Copy(wire.FirstCell))
	}
	// Each slot goes to its newest claim. This cell also takes the unclaimed slots, unless it is new or retired.
	retired := cells.Own().GetRetired() || c.GetFormer().GetRetired()
	claims, running := decideClaims(append(slices.Clone(c.GetReports()), own))
	slots := slotsOf(claims, id, !retired && list.Member(id).GetState() != wire.CellState_CELL_STATE_NEW, base)
	incoming := cells.Own().GetIncoming()
	if !isSameHandoff(running[incoming.GetSource()], incoming) {
		incoming = nil
	}
	tx.RaiseEpochs(base)
	tx.UpdateCellRow(func(row *wire.CellRow) { row.Recovery.Reconciled = true })
	tx.PublishRecord(func(r *wire.CellRecord) {
		r.Version, r.Generation, r.Slots, r.Incoming, r.Retired = base, base, slots, incoming, retired && len(slots) == 0
		if former := c.GetFormer(); former.GetVersion() > cells.Row().GetRecovery().GetVersion() {
			r.Given, r.Received = former.GetGiven(), former.GetReceived()
		}
		if id == wire.FirstCell {
			r.Cells = proto.CloneOf(list)
			r.Cells.NextId += wire.CellsMax // a cell that no other cell knows counts as removed
		}
	})
	dropRemovedCells(tx)
	// Include the cell's link to itself, whose pending batch may hold messages that are to be purged.
	for _, p := range append(slices.Clone(c.GetReports()), own) {
		restartLink(tx, p, running[p.GetRecord().GetId()], base)
	}
}

// decideClaims decides which cell is responsible for each slot (a hash bucket of session ids) after a recovery. Each
// report lists the slots that one cell claims, and the newest claim wins. The slots of a handoff between cells that no
// cell has completed stay with the handoff's source. running holds those unfinished handoffs, by the id of their source
// cell.
func decideClaims(reports []*wire.CellReport) (claims *state.Claims, running map[uint32]*wire.Handoff) {
	claims, running = new(state.Claims), map[uint32]*wire.Handoff{}
	var outgoing []*wire.Handoff
	for _, p := range reports {
		if h := p.GetRecord().GetOutgoing(); h != nil {
			outgoing = append(outgoing, h)
		}
	}
	for _, p := range reports {
		r := p.GetRecord()
		for _, run := range withoutSlots(r.GetSlots(), r.GetOutgoing()) {
			claims.Add(r.GetId(), run.GetFirst(), run.GetCount(), run.GetGeneration())
		}
		// If the source has forgotten the handoff, the target has lost its OwnSlots.
		if h := r.GetIncoming(); h != nil && p.GetUnreconciled() &&
			!slices.ContainsFunc(outgoing, func(o *wire.Handoff) bool { return isSameHandoff(o, h) }) {
			claims.Add(r.GetId(), h.GetFirst(), h.GetCount(), h.GetGeneration())
		}
	}
	slices.SortStableFunc(outgoing, func(a, b *wire.Handoff) int { return cmp.Compare(b.GetGeneration(), a.GetGeneration()) })
	for _, h := range outgoing {
		isCurrent := func(c state.Claim) bool { return c.Generation >= h.GetGeneration() }
		if !slices.ContainsFunc(claims[h.GetFirst():][:h.GetCount()], isCurrent) {
			claims.Add(h.GetSource(), h.GetFirst(), h.GetCount(), h.GetGeneration()-1)
			running[h.GetSource()] = h
		}
	}
	return claims, running
}

// slotsOf returns the ranges of the slots (hash buckets of session ids) that claims assigns to a cell. If the parameter
// unclaimed is true, the slots that no cell claims are included. All ranges get the given generation, which orders
// claims. The caller passes a new, high generation, so that no claim in any backup is newer.
func slotsOf(claims *state.Claims, cell uint32, unclaimed bool, generation uint64) (runs []*wire.SlotRange) {
	var run *wire.SlotRange
	for slot, c := range claims {
		switch {
		case c.Known && c.Cell != cell, !c.Known && !unclaimed:
			run = nil
		case run == nil:
			run = &wire.SlotRange{First: uint32(slot), Count: 1, Generation: generation}
			runs = append(runs, run)
		default:
			run.Count++
		}
	}
	return runs
}

// restartLink lets a recovering cell exchange messages and handoffs again with the cell that has sent the report p. It
// settles the last batch of messages if that cell has received it, and numbers further batches from base on, which is
// above all numbers of the former log. The parameter running is that cell's unfinished outgoing handoff, or nil.
func restartLink(tx *state.Tx, p *wire.CellReport, running *wire.Handoff, base uint64) {
	cell, theirs := p.GetRecord().GetId(), p.GetLink()
	applySettleMessages(tx, &wire.SettleMessages{Cell: cell, Number: theirs.GetReceived(), Receipts: theirs.GetReceipts()}, &wire.Result{})
	tx.UpdateLink(cell, func(l *wire.CellLink) {
		l.Sent, l.Batch, l.Expected = base, nil, p.GetRecord().GetGeneration()
		if running != nil && running.GetTarget() == tx.Cells().ID() && !isSameHandoff(tx.Cells().Own().GetIncoming(), running) {
			l.Expected = running.GetGeneration() - 1 // the source repeats ExpectSlots, and sends its parcels again
		}
		regainReceipts(l, p, tx.Cells().Own())
	})
}

// applyPurgeSessions examines the next sessions of a recovering cell, and drops those for which another cell is now
// responsible. The command that reaches the last session ends the recovery.
func applyPurgeSessions(tx *state.Tx, _ *wire.PurgeSessions, res *wire.Result) {
	cells := tx.Cells()
	switch {
	case !cells.Recovering():
		res.Duplicate = true
		return
	case cells.Unreconciled(), !cells.HasRevocationsOfRoster():
		res.Code = wire.Code_RETRY
		return
	}
	own := cells.Own()
	isForeign := func(session string) bool {
		one := &wire.Handoff{First: wire.SlotOf(session), Count: 1}
		return countSlotsIn(own.GetSlots(), one) == 0 && !own.GetIncoming().Contains(one.First)
	}
	batch, more := nextSessions(tx, cells.Row().GetRecovery().GetPurgedTo())
	if tx.IsAtLevel5() && len(batch) == purgeMax {
		more = true // even if no session follows
	}
	for _, s := range batch {
		if isForeign(s.ID) {
			tx.RemoveSession(s, false)
			removeMessagesAndRevocations(tx, s)
		}
	}
	if more {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.Recovery.PurgedTo = batch[len(batch)-1].ID })
		return
	}
	tx.LiftRevocationsOf(isForeign)
	tx.UpdateCellRow(func(row *wire.CellRow) { row.Recovery = nil })
	tx.PublishRecord(nil)
}

// nextSessions returns up to purgeMax sessions in the order of their table, and whether more follow. It begins behind the
// session with the given id, or at the first session if that id is empty.
func nextSessions(tx *state.Tx, after string) (list []*state.Session, more bool) {
	var from table.Key
	if after != "" {
		from = state.SessionKey(nil, after).Next()
	}
	return tx.ScanHeaders(from, purgeMax)
}
