package store

import (
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// holdUSMax bounds how long one OfferSlots makes slots refuse Opens.
const holdUSMax = 10_000_000

func isValidRun(first, count uint32) bool {
	return count > 0 && first < wire.Slots && count <= wire.Slots-first
}

func isValidHandoff(h *wire.Handoff) bool {
	return isValidRun(h.GetFirst(), h.GetCount()) && h.GetGeneration() > 0 && h.GetSource() != h.GetTarget()
}

// isSameHandoff reports whether current, which may be nil, is the handoff that a command names.
func isSameHandoff(current, named *wire.Handoff) bool {
	return current != nil && proto.Equal(current, named)
}

// countSlotsIn returns how many slots of a handoff are in the runs.
func countSlotsIn(runs []*wire.SlotRange, h *wire.Handoff) (n uint32) {
	for _, run := range runs {
		from, to := max(run.GetFirst(), h.GetFirst()), min(run.GetFirst()+run.GetCount(), h.GetFirst()+h.GetCount())
		n += max(from, to) - from
	}
	return n
}

// withoutSlots returns the runs without the slots of a handoff.
func withoutSlots(runs []*wire.SlotRange, h *wire.Handoff) (rest []*wire.SlotRange) {
	for _, run := range runs {
		first, end := run.GetFirst(), run.GetFirst()+run.GetCount()
		if to := min(end, h.GetFirst()); first < to {
			rest = append(rest, &wire.SlotRange{First: first, Count: to - first, Generation: run.GetGeneration()})
		}
		if from := max(first, h.GetFirst()+h.GetCount()); from < end {
			rest = append(rest, &wire.SlotRange{First: from, Count: end - from, Generation: run.GetGeneration()})
		}
	}
	return rest
}

// otherCellOf is for a session without a row. It reports whether only another cell can answer for the
// session, and returns the cell to try next (C1).
func (c *cellState) otherCellOf(session string) (cell uint32, elsewhere bool) {
	if c.row == nil {
		return 0, false
	}
	slot := wire.SlotOf(session)
	if c.record().GetIncoming().Contains(slot) && c.imported.Contains(session) && c.row.GetRecovery() == nil {
		return 0, false // it has ended here, and no cell can open it before the handoff ends
	}
	return c.otherHomeOf(session, slot)
}

// otherHomeOf is otherCellOf for an Open.
func (c *cellState) otherHomeOf(session string, slot uint32) (cell uint32, elsewhere bool) {
	own := c.record()
	if c.row.GetRecovery() != nil {
		return c.roster.claimOn(slot).cell, true
	}
	if out := own.GetOutgoing(); out.Contains(slot) {
		_, exported := c.exported.Get(session)
		return out.GetTarget(), exported || c.row.GetCeded() != nil
	}
	if in := own.GetIncoming(); in.Contains(slot) {
		return in.GetSource(), true
	}
	newest := c.roster.claimOn(slot)
	return newest.cell, !newest.known || newest.cell != c.id()
}

// checkHome returns OK if this cell may open a session, or change its records, although it has no row of it.
func (s *Store) checkHome(session string) wire.Code {
	if s.cells.row == nil || s.hasRow(session) {
		return wire.Code_OK
	}
	if _, elsewhere := s.cells.otherHomeOf(session, wire.SlotOf(session)); elsewhere {
		return wire.Code_OTHER_CELL
	}
	return wire.Code_OK
}

// holdsOpen reports whether the session's slot refuses Opens for the moment, because it is about to be ceded.
func (s *Store) holdsOpen(session string) bool {
	return s.timeUS < s.cells.row.GetHoldUntilUs() && s.cells.record().GetOutgoing().Contains(wire.SlotOf(session))
}

func (s *Store) applyExpectSlots(c *wire.ExpectSlots, res *wire.Result) {
	h, own := c.GetHandoff(), s.cells.record()
	switch {
	case own == nil || !isValidHandoff(h) || h.GetTarget() != own.GetId():
		res.Code = wire.Code_BAD_REQUEST
	case s.wallClock.GetPendingUs() > 0: // the jump would make the times of imported sessions early (C6)
		res.Code = wire.Code_CHANGE_MISMATCH
	case isSameHandoff(own.GetIncoming(), h) && !s.Cells().HasRevocationsOfRoster(): // the source exports no more meanwhile (P7)
		res.Code = wire.Code_RETRY
	case isSameHandoff(own.GetIncoming(), h):
		res.Duplicate = true
	case h.GetGeneration() <= s.cells.links[h.GetSource()].GetExpected(), s.isAbandoned(h):
		res.Code = wire.Code_HANDOFF_ENDED
	case own.GetRetired():
		res.Code = wire.Code_TARGET_DRAINING
	case own.GetIncoming() != nil || countSlotsIn(own.GetSlots(), h) > 0, !s.Cells().HasRevocationsOfRoster():
		res.Code = wire.Code_RETRY
	case c.GetFeatureLevel() > s.featureLevel:
		res.Code = wire.Code_UPGRADE_NOT_FINAL
	case c.GetBytes() > uint64(max(s.budgetLeft(), 0)):
		res.Code = wire.Code_BUDGET_EXCEEDED
	default:
		s.updateLink(h.GetSource(), func(l *wire.CellLink) { l.Expected = h.GetGeneration() })
		s.publishRecord(func(r *wire.CellRecord) { r.Incoming = h })
	}
}

// isAbandoned reports whether the roster shows that the source of a handoff will never offer it.
func (s *Store) isAbandoned(h *wire.Handoff) bool {
	source := s.cells.roster.records[h.GetSource()]
	return s.cells.list().HasRemoved(h.GetSource()) || source.GetRetired() ||
		source.GetGeneration() >= h.GetGeneration() && !isSameHandoff(source.GetOutgoing(), h)
}

// dropAbandonedArrival ends an incoming handoff that was never offered, and so has brought no session.
func (s *Store) dropAbandonedArrival() {
	if h := s.cells.record().GetIncoming(); h != nil && s.cells.imported.Len() == 0 && s.isAbandoned(h) {
		s.publishRecord(func(r *wire.CellRecord) { r.Incoming = nil })
	}
}

func (s *Store) applyOfferSlots(c *wire.OfferSlots, res *wire.Result) {
	h, own := c.GetHandoff(), s.cells.record()
	switch {
	case own == nil || !isValidHandoff(h) || h.GetSource() != own.GetId() || c.GetHoldUs() > holdUSMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	case isSameHandoff(own.GetOutgoing(), h):
		res.Duplicate = c.GetHoldUs() == 0
	case h.GetGeneration() != own.GetGeneration()+1 || countSlotsIn(own.GetSlots(), h) != h.GetCount():
		res.Code = wire.Code_HANDOFF_ENDED
		return
	case own.GetOutgoing() != nil || !isSameHandoff(s.cells.roster.records[h.GetTarget()].GetIncoming(), h):
		res.Code = wire.Code_RETRY
		return
	default:
		s.publishRecord(func(r *wire.CellRecord) { r.Outgoing, r.Generation = h, h.GetGeneration() })
	}
	if c.GetHoldUs() > 0 {
		s.updateCellRow(func(row *wire.CellRow) { row.HoldUntilUs = s.timeUS + c.GetHoldUs() })
	}
}

func (s *Store) applyCedeSlots(c *wire.CedeSlots, res *wire.Result) {
	switch h := c.GetHandoff(); {
	case !isSameHandoff(s.cells.record().GetOutgoing(), h):
		res.Code = wire.Code_HANDOFF_ENDED
	case s.cells.row.GetCeded() != nil:
		res.Duplicate = true
	case s.Cells().SessionsIn(h) > 0:
		res.Code = wire.Code_SESSIONS_LEFT
	default:
		s.updateCellRow(func(row *wire.CellRow) {
			row.Ceded = &wire.OwnSlots{Handoff: h, Exported: uint64(s.cells.exported.Len()), Epochs: s.epochs, ClockUs: s.openClockUS()}
		})
	}
}

func (s *Store) applyOwnSlots(c *wire.OwnSlots, res *wire.Result) {
	h := c.GetHandoff()
	switch {
	case !isSameHandoff(s.cells.record().GetIncoming(), h):
		res.Code = wire.Code_HANDOFF_ENDED
		return
	case c.GetExported() != uint64(s.cells.imported.Len()):
		res.Code = wire.Code_SESSIONS_LEFT
		return
	}
	s.epochs = max(s.epochs, c.GetEpochs())
	s.raiseOpenClock(c.GetClockUs())
	s.clearImported()
	s.publishRecord(func(r *wire.CellRecord) {
		r.Incoming, r.Generation = nil, max(r.Generation, h.GetGeneration())
		r.Slots = append(r.Slots, &wire.SlotRange{First: h.GetFirst(), Count: h.GetCount(), Generation: h.GetGeneration()})
		slices.SortFunc(r.Slots, func(a, b *wire.SlotRange) int { return int(a.First) - int(b.First) })
	})
}

func (s *Store) applyForgetSlots(c *wire.ForgetSlots, res *wire.Result) {
	h := c.GetHandoff()
	switch {
	case !isSameHandoff(s.cells.row.GetCeded().GetHandoff(), h):
		res.Code = wire.Code_HANDOFF_ENDED
		return
	case s.cells.roster.claimOn(h.GetFirst()).generation < h.GetGeneration():
		res.Code = wire.Code_RETRY
		return
	}
	s.clearExported()
	for _, v := range s.revocations.Items() { // the slots may return after the target has lifted it
		if v.session != "" && h.Contains(wire.SlotOf(v.session)) {
			s.removeRevocation(v)
		}
	}
	s.updateCellRow(func(row *wire.CellRow) { row.Ceded, row.HoldUntilUs = nil, 0 })
	s.publishRecord(func(r *wire.CellRecord) {
		r.Outgoing, r.Slots = nil, withoutSlots(r.Slots, h)
		r.Given = append(withoutSlots(r.Given, h), &wire.SlotRange{First: h.GetFirst(), Count: h.GetCount(), Generation: h.GetGeneration()})
	})
}

func (s *Store) clearImported() {
	s.sum ^= s.cells.importedSum
	s.cells.imported, s.cells.importedSum = btree.Set[string]{}, 0
}

func (s *Store) clearExported() {
	s.sum ^= s.cells.exportedSum
	s.used -= s.cells.exportedBytes
	s.cells.exported, s.cells.exportedSum, s.cells.exportedBytes = btree.Map[string, *wire.Parcel]{}, 0, 0
}
