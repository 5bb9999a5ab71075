package store

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// roster holds the copies of the other cells' records, and indexes that derive from them.
type roster struct {
	records map[uint32]*wire.CellRecord
	workers map[string]foreignWorker
	// claims holds the newest claim on each slot, including this cell's. It is nil while there is one cell.
	claims *[wire.Slots]claim
	// given holds the generation of the newest handoff of each slot that its source has finished. It is nil like claims.
	given *[wire.Slots]uint64
}

type foreignWorker struct {
	row  *wire.WorkerRow
	cell uint32
}

// claim is a cell's claim on a slot. The zero value stands for a slot that no record has.
type claim struct {
	generation uint64
	cell       uint32
	known      bool
}

func (r *roster) claimOn(slot uint32) claim {
	if r.claims == nil {
		return claim{cell: wire.FirstCell, known: true}
	}
	return r.claims[slot]
}

// rebuildClaims derives claims from the records and from own, this cell's record.
func (r *roster) rebuildClaims(own *wire.CellRecord) {
	if r.claims == nil {
		r.claims, r.given = new([wire.Slots]claim), new([wire.Slots]uint64)
	}
	clear(r.claims[:])
	clear(r.given[:])
	add := func(record *wire.CellRecord) {
		for _, run := range record.GetGiven() {
			for slot := run.GetFirst(); slot < run.GetFirst()+run.GetCount(); slot++ {
				r.given[slot] = max(r.given[slot], run.GetGeneration())
			}
		}
		for _, run := range record.GetSlots() {
			for slot := run.GetFirst(); slot < run.GetFirst()+run.GetCount(); slot++ {
				if old := &r.claims[slot]; !old.known || old.generation < run.GetGeneration() {
					*old = claim{run.GetGeneration(), record.GetId(), true}
				}
			}
		}
	}
	add(own)
	for _, id := range slices.Sorted(maps.Keys(r.records)) {
		add(r.records[id])
	}
}

// isValidRecord reports whether all slots that a record names exist, and its settings are valid.
func isValidRecord(r *wire.CellRecord) bool {
	return !slices.ContainsFunc(slices.Concat(r.GetSlots(), r.GetGiven()), func(run *wire.SlotRange) bool { return !isValidRun(run.GetFirst(), run.GetCount()) }) &&
		(r.GetOutgoing() == nil || isValidHandoff(r.GetOutgoing())) && (r.GetIncoming() == nil || isValidHandoff(r.GetIncoming())) &&
		isValidSettings(r.GetSettings())
}

func (s *Store) applyCopyRoster(c *wire.CopyRoster, res *wire.Result) {
	if s.cells.row == nil || slices.ContainsFunc(c.GetRecords(), func(r *wire.CellRecord) bool { return !isValidRecord(r) }) {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if c.GetRevocationsVersion() != 0 {
		s.copyRevocations(c, res)
		return
	}
	s.raiseOpenClock(c.GetClockUs())
	res.Duplicate = true
	for _, r := range c.GetRecords() {
		old := s.cells.roster.records[r.GetId()]
		if r.GetId() == s.cells.id() || r.GetVersion() <= old.GetVersion() || s.cells.list().HasRemoved(r.GetId()) {
			continue
		}
		res.Duplicate = false
		s.replaceRecord(old, r)
		s.adoptSettings(r)
		if r.GetRetired() != old.GetRetired() {
			s.publishRecord(nil) // it may have released that cell
		}
	}
	if !res.Duplicate {
		s.dropRemovedCells()
		s.dropAbandonedArrival()
		s.emitEvent(Event{Kind: EventCells})
	}
}

// replaceRecord replaces a record of the roster. old or now may be nil. The caller rebuilds the claims.
func (s *Store) replaceRecord(old, now *wire.CellRecord) {
	r := &s.cells.roster
	if old != nil {
		delete(r.records, old.GetId())
		s.sum ^= hashProto(tagRosterRecord, old)
	}
	for _, w := range old.GetWorkers() {
		delete(r.workers, w.GetId())
	}
	if now != nil {
		r.records[now.GetId()] = now
		s.sum ^= hashProto(tagRosterRecord, now)
	}
	for _, w := range now.GetWorkers() {
		r.workers[w.GetId()] = foreignWorker{w, now.GetId()}
	}
	for _, w := range old.GetWorkers() {
		if !proto.Equal(w, r.workers[w.GetId()].row) {
			s.emitEvent(Event{Kind: EventForeignWorker, Worker: w.GetId()})
		}
	}
}

// dropRemovedCells drops the records and links of removed cells, and rebuilds the claims.
func (s *Store) dropRemovedCells() {
	list := s.cells.list()
	for _, id := range slices.Sorted(maps.Keys(s.cells.roster.records)) {
		if list.HasRemoved(id) {
			s.replaceRecord(s.cells.roster.records[id], nil)
			s.removeLink(id)
			s.publishRecord(nil) // it no longer lists that cell as released
		}
	}
	s.cells.roster.rebuildClaims(s.cells.record())
}

// hasRosterOf reports whether this cell knows at least the given versions of all records.
func (s *Store) hasRosterOf(versions []*wire.CellVersion) bool {
	return !slices.ContainsFunc(versions, func(v *wire.CellVersion) bool {
		id := v.GetCell()
		return id != s.cells.id() && s.cells.roster.records[id].GetVersion() < v.GetVersion() && !s.cells.list().HasRemoved(id)
	})
}

// isValidCaller is isValidOwner for a worker of any cell. A foreign incarnation that was valid here never
// becomes valid again, because copies only move forward (C8).
func (s *Store) isValidCaller(o owner) bool {
	w := s.cells.roster.workers[o.worker].row
	if w == nil {
		return s.isValidOwner(o)
	}
	return w.GetIncarnation() == o.incarnation && w.GetState() != wire.WorkerState_WORKER_STATE_FENCED
}

// mayBecomeValidCaller reports whether o, which is not valid, may be newer than the roster.
func (s *Store) mayBecomeValidCaller(o owner) bool {
	return s.cells.row != nil && s.worker(o.worker) == nil && s.cells.roster.workers[o.worker].row.GetIncarnation() < o.incarnation
}
