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
	declare((*wire.Command).GetFenceCell, applyFenceCell, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetReconcileCell, applyReconcileCell, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetPurgeSessions, applyPurgeSessions, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
}

// The commands of a cell's recovery (C10). See "Recovery" in internal/leader/cells/DESIGN.md.

// purgeMax bounds the sessions that one PurgeSessions examines (S6).
const purgeMax = 1024

// BecomeEmptyCell gives an empty store the state of the cell with the given name, without slots and sessions. That stands
// in for a backup of the cell, and needs RecoverAsNewCluster. It fails with UNKNOWN_CELL if other does not list the cell.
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
		row.ClusterId, row.ByteBudget, row.FeatureLevel, row.LeaseUs = from.ClusterId, from.ByteBudget, from.FeatureLevel, from.LeaseUs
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

// takeParcelsBack turns the parcels of a recovered cell into sessions again: the target may have lost them, and otherwise
// they are purged.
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

// beginCellRecovery is the part of RecoverAsNewCluster that concerns a cell. It ends the outgoing handoff.
func beginCellRecovery(tx *state.Tx, b Recovery, newCluster bool) {
	cells := tx.Cells()
	if old := cells.Copy(wire.FirstCell); old != nil && newCluster { // its keys are the former cluster's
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

func applyReconcileCell(tx *state.Tx, c *wire.ReconcileCell, res *wire.Result) {
	cells := tx.Cells()
	if res.Duplicate = !cells.Unreconciled(); res.Duplicate {
		return
	}
	if res.Code, res.Cell = cells.CheckReconcile(c); res.Code != wire.Code_OK {
		return
	}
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
	for _, p := range append(slices.Clone(c.GetReports()), own) { // the link to itself may bind messages that are to be purged
		restartLink(tx, p, running[p.GetRecord().GetId()], base)
	}
}

// decideClaims returns the newest claim on each slot, and by source the handoffs that no cell has completed.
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
		if !slices.ContainsFunc(
			claims[h.GetFirst():][:h.GetCount()],
			func(c state.Claim) bool { return c.Generation >= h.GetGeneration() },
		) {
			claims.Add(h.GetSource(), h.GetFirst(), h.GetCount(), h.GetGeneration()-1)
			running[h.GetSource()] = h
		}
	}
	return claims, running
}

// slotsOf returns the slots that a cell has won, and with unclaimed also the slots that no cell claims. They get
// a new generation, so that no claim in any backup is newer.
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

// restartLink makes the link to the cell of a report usable again. running is that cell's unfinished handoff, or nil.
// Batches go on from the number base, which the former log has not used.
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
	batch := nextSessions(tx, cells.Row().GetRecovery().GetPurgedTo(), purgeMax)
	for _, s := range batch {
		if isForeign(s.ID) {
			tx.RemoveSession(s, false)
			removeMessagesAndRevocations(tx, s)
		}
	}
	if len(batch) == purgeMax {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.Recovery.PurgedTo = batch[purgeMax-1].ID })
		return
	}
	tx.LiftRevocationsOf(isForeign)
	tx.UpdateCellRow(func(row *wire.CellRow) { row.Recovery = nil })
	tx.PublishRecord(nil)
}

// nextSessions returns up to limit sessions that follow the session after in the table, or the first ones if after is empty.
func nextSessions(tx *state.Tx, after string, limit int) (list []*state.Session) {
	var from table.Key
	if after != "" {
		from = state.SessionKey(nil, after).Next()
	}
	for s := range state.Sessions.Scan(tx, table.Range{From: from}) {
		if list = append(list, s); len(list) == limit {
			break
		}
	}
	return list
}
