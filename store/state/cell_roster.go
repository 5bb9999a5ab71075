package state

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// rosterTable holds the roster: this cell's copies of the records in which the other cells publish their workers, slots
// and handoffs.
var rosterTable = table.Declare(&table.Table[wire.CellRecord]{
	ID: 82, Name: "roster", Code: table.Message[wire.CellRecord], Valid: IsValidRecord,
	Key: func(k table.Key, r *wire.CellRecord) table.Key { return k.Uint(uint64(r.GetId())) },
})

// roster holds in memory this cell's copies of the records that the other cells publish, and indexes that derive from
// them.
type roster struct {
	records map[uint32]*wire.CellRecord
	workers map[string]foreignWorker
	// claims says which cell each slot belongs to, according to the records of all cells, including this one. It is nil
	// until the cluster has had a second cell.
	claims *Claims
	// given holds, for each slot, the generation of the newest handoff in which a cell says that it has given the slot
	// away. If that is above the slot's claim, the record of the new cell has not arrived yet. It is nil whenever
	// claims is.
	given *[wire.Slots]uint64
}

type foreignWorker struct {
	row  *wire.WorkerRow
	cell uint32
}

func readRoster(r *Reader) roster {
	x := roster{records: map[uint32]*wire.CellRecord{}, workers: map[string]foreignWorker{}}
	for record := range rosterTable.All(r) {
		x.add(record)
	}
	return x
}

func (x *roster) add(record *wire.CellRecord) {
	x.records[record.GetId()] = record
	for _, w := range record.GetWorkers() {
		x.workers[w.GetId()] = foreignWorker{w, record.GetId()}
	}
}

// Claim is a cell's statement that a slot (a hash bucket of session ids) belongs to it. Each handoff of the slot has a
// higher Generation, so of two claims the one with the higher Generation is right. Known is false if no known cell
// claims the slot.
type Claim struct {
	Generation uint64
	Cell       uint32
	Known      bool
}

// Claims says, for each slot (a hash bucket of session ids), which cell it belongs to: it holds the Claim with the
// highest generation.
type Claims [wire.Slots]Claim

// Add records that a cell claims count slots, beginning at first, with the given generation. It skips the slots that
// already have a claim with the same or a higher generation.
func (c *Claims) Add(cell, first, count uint32, generation uint64) {
	for slot := first; slot < first+count; slot++ {
		if old := &c[slot]; !old.Known || old.Generation < generation {
			*old = Claim{generation, cell, true}
		}
	}
}

// ClaimOn returns the cell to which a slot (a hash bucket of session ids) belongs as far as this cell knows, with the
// generation of that claim. In a cluster of one cell, that is always the first cell.
func (c Cells) ClaimOn(slot uint32) Claim {
	if c.r.roster.claims == nil {
		return Claim{Cell: wire.FirstCell, Known: true}
	}
	return c.r.roster.claims[slot]
}

// HomeOf returns the id of the cell to which a slot (a hash bucket of session ids) belongs, as far as this cell knows.
func (c Cells) HomeOf(slot uint32) uint32 { return c.ClaimOn(slot).Cell }

// RebuildClaims recomputes the in-memory map from slots to cells, from the records that this cell and the other cells
// have published. Call it after any of these records has changed.
func (tx *Tx) RebuildClaims() {
	x := &tx.roster
	if x.claims == nil {
		x.claims, x.given = new(Claims), new([wire.Slots]uint64)
	}
	clear(x.claims[:])
	clear(x.given[:])
	for _, record := range slices.Concat([]*wire.CellRecord{tx.Cells().Own()}, tx.Cells().Others()) {
		for _, run := range record.GetGiven() {
			for slot := run.GetFirst(); slot < run.GetFirst()+run.GetCount(); slot++ {
				x.given[slot] = max(x.given[slot], run.GetGeneration())
			}
		}
		for _, run := range record.GetSlots() {
			x.claims.Add(record.GetId(), run.GetFirst(), run.GetCount(), run.GetGeneration())
		}
	}
}

// ReplaceCopy stores a new copy of the record that another cell has published, or removes the copy if the record is
// nil. It emits EventForeignWorker for each worker of that cell that has changed or is gone. Call RebuildClaims
// afterwards.
func (tx *Tx) ReplaceCopy(cell uint32, now *wire.CellRecord) {
	x := &tx.roster
	old := x.records[cell]
	delete(x.records, cell)
	for _, w := range old.GetWorkers() {
		delete(x.workers, w.GetId())
	}
	if now == nil {
		rosterTable.Delete(tx, &wire.CellRecord{Id: cell})
	} else {
		rosterTable.Put(tx, now)
		x.add(now)
	}
	for _, w := range old.GetWorkers() {
		if !proto.Equal(w, x.workers[w.GetId()].row) {
			tx.Emit(Event{Kind: EventForeignWorker, Worker: w.GetId()})
		}
	}
}

// Copy returns this cell's copy of the record in which another cell publishes its workers, slots and handoffs, or nil
// if it has none.
func (c Cells) Copy(id uint32) *wire.CellRecord { return c.r.roster.records[id] }

// Others returns this cell's copies of the records that the other cells have published, sorted by cell id.
func (c Cells) Others() []*wire.CellRecord {
	records := c.r.roster.records
	list := make([]*wire.CellRecord, 0, len(records))
	for _, id := range slices.Sorted(maps.Keys(records)) {
		list = append(list, records[id])
	}
	return list
}

// HasRosterOf reports whether this cell's knowledge of the other cells is at least as new as the given list, which is
// the result of Versions in another cell. Cells that were removed from the cluster are ignored.
func (c Cells) HasRosterOf(versions []*wire.CellVersion) bool {
	return !slices.ContainsFunc(versions, func(v *wire.CellVersion) bool {
		id := v.GetCell()
		return id != c.ID() && c.Copy(id).GetVersion() < v.GetVersion() && !c.List().HasRemoved(id)
	})
}

// ForeignWorker returns the worker with the given id in another cell, and the id of that cell. The row is nil if this
// cell knows of no such worker.
func (c Cells) ForeignWorker(id string) (row *wire.WorkerRow, cell uint32) {
	w := c.r.roster.workers[id]
	return w.row, w.cell
}

// AnyWorker returns the row of a worker of this cell or of another one, or nil.
func (c Cells) AnyWorker(id string) *wire.WorkerRow {
	if w := c.r.Worker(id); w != nil {
		return w
	}
	return c.r.roster.workers[id].row
}

// IsValidCaller reports whether o is the current, unfenced incarnation of a worker in any cell, as far as this cell
// knows. Once this cell has seen an incarnation of another cell end, it never becomes valid again, because this cell
// replaces its copy of that cell's state only with newer versions (C8).
func (r *Reader) IsValidCaller(o Owner) bool {
	if w := r.roster.workers[o.Worker].row; w != nil {
		return isCurrent(w, o)
	}
	return r.IsValid(o)
}

// IsValidCaller reports whether o is a valid incarnation of a worker of any cell, as far as this cell knows (C8).
func (c Cells) IsValidCaller(o *wire.Owner) bool { return c.r.IsValidCaller(OwnerOf(o)) }

// MayBecomeValidCaller reports whether o, for which IsValidCaller is false, may be an incarnation in another cell that
// this cell has not heard of yet. A call from it should then be retried, not refused for good.
func (r *Reader) MayBecomeValidCaller(o Owner) bool {
	return r.cell != nil && r.Worker(o.Worker) == nil && r.roster.workers[o.Worker].row.GetIncarnation() < o.Incarnation
}

func isValidRun(first, count uint32) bool {
	return count > 0 && first < wire.Slots && count <= wire.Slots-first
}

// IsValidHandoff reports whether a handoff is well formed.
func IsValidHandoff(h *wire.Handoff) bool {
	return isValidRun(h.GetFirst(), h.GetCount()) && h.GetGeneration() > 0 && h.GetSource() != h.GetTarget()
}

// IsValidRecord reports whether the record that a cell has published is well formed: its ranges of slots and its
// handoffs are within bounds, and its settings, if any, are valid. A nil record is valid.
func IsValidRecord(r *wire.CellRecord) bool {
	settings := r.GetSettings()
	isInvalid := func(run *wire.SlotRange) bool { return !isValidRun(run.GetFirst(), run.GetCount()) }
	isBadHandoff := func(h *wire.Handoff) bool { return h != nil && !IsValidHandoff(h) }
	switch {
	case slices.ContainsFunc(slices.Concat(r.GetSlots(), r.GetGiven()), isInvalid):
		return false
	case isBadHandoff(r.GetOutgoing()), isBadHandoff(r.GetIncoming()):
		return false
	case settings == nil:
		return true
	}
	hasBudgets := settings.GetRedisBudget() != 0 && settings.GetDiskBudget() != 0
	return hasBudgets && IsValidKeyring(settings.GetKeys()) && AreValidAPITokens(settings.GetApiTokens()) &&
		IsValidTrust(settings.GetTrust())
}
