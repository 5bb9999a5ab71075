package state

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// rosterTable holds the copies of the other cells' records.
var rosterTable = table.Declare(&table.Table[wire.CellRecord]{
	ID: 82, Name: "roster", Code: table.Message[wire.CellRecord], Valid: IsValidRecord,
	Key: func(k table.Key, r *wire.CellRecord) table.Key { return k.Uint(uint64(r.GetId())) },
})

// roster holds the rows of rosterTable, and indexes that derive from them.
type roster struct {
	records map[uint32]*wire.CellRecord
	workers map[string]foreignWorker
	// claims holds the newest claim on each slot, including this cell's. It is nil while there is one cell.
	claims *Claims
	// given holds the generation of the newest handoff of each slot that its source has finished. It is nil like claims.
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

// Claim is a cell's claim on a slot. The zero value stands for a slot that no record has.
type Claim struct {
	Generation uint64
	Cell       uint32
	Known      bool
}

// Claims holds the newest claim on each slot.
type Claims [wire.Slots]Claim

// Add adds a cell's claim on a run of slots, where no claim is as new.
func (c *Claims) Add(cell, first, count uint32, generation uint64) {
	for slot := first; slot < first+count; slot++ {
		if old := &c[slot]; !old.Known || old.Generation < generation {
			*old = Claim{generation, cell, true}
		}
	}
}

// ClaimOn returns the newest claim on a slot.
func (c Cells) ClaimOn(slot uint32) Claim {
	if c.r.roster.claims == nil {
		return Claim{Cell: wire.FirstCell, Known: true}
	}
	return c.r.roster.claims[slot]
}

// HomeOf returns the cell with the newest claim on a slot.
func (c Cells) HomeOf(slot uint32) uint32 { return c.ClaimOn(slot).Cell }

// RebuildClaims derives the claims from the roster and from this cell's record.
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

// ReplaceCopy replaces the roster's copy of a cell's record, or removes it if now is nil. Call RebuildClaims afterwards.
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

// Copy returns the roster's copy of another cell's record, or nil.
func (c Cells) Copy(id uint32) *wire.CellRecord { return c.r.roster.records[id] }

// Others returns the roster's records, sorted by id.
func (c Cells) Others() []*wire.CellRecord {
	records := c.r.roster.records
	list := make([]*wire.CellRecord, 0, len(records))
	for _, id := range slices.Sorted(maps.Keys(records)) {
		list = append(list, records[id])
	}
	return list
}

// HasRosterOf reports whether this cell knows at least the given versions of all records.
func (c Cells) HasRosterOf(versions []*wire.CellVersion) bool {
	return !slices.ContainsFunc(versions, func(v *wire.CellVersion) bool {
		id := v.GetCell()
		return id != c.ID() && c.Copy(id).GetVersion() < v.GetVersion() && !c.List().HasRemoved(id)
	})
}

// ForeignWorker returns a worker of another cell, and that cell. The row is nil if the roster has no such worker.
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

// IsValidCaller is IsValid for a worker of any cell. A foreign incarnation that has ended here never becomes valid
// again, because copies only move forward (C8).
func (r *Reader) IsValidCaller(o Owner) bool {
	if w := r.roster.workers[o.Worker].row; w != nil {
		return isCurrent(w, o)
	}
	return r.IsValid(o)
}

// IsValidCaller reports whether o is a valid incarnation of a worker of any cell, as far as this cell knows (C8).
func (c Cells) IsValidCaller(o *wire.Owner) bool { return c.r.IsValidCaller(OwnerOf(o)) }

// MayBecomeValidCaller reports whether o, which is not valid, may be newer than the roster.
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

// IsValidRecord reports whether all slots that a record names exist, and its settings are valid. r may be nil.
func IsValidRecord(r *wire.CellRecord) bool {
	settings := r.GetSettings()
	return !slices.ContainsFunc(slices.Concat(r.GetSlots(), r.GetGiven()), func(run *wire.SlotRange) bool { return !isValidRun(run.GetFirst(), run.GetCount()) }) &&
		(r.GetOutgoing() == nil || IsValidHandoff(r.GetOutgoing())) &&
		(r.GetIncoming() == nil || IsValidHandoff(r.GetIncoming())) &&
		(settings == nil || IsValidKeyring(settings.GetKeys()) && AreValidAPITokens(settings.GetApiTokens()) && IsValidTrust(settings.GetTrust()) &&
			settings.GetByteBudget() != 0 && settings.GetDiskBudget() != 0)
}
