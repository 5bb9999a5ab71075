package state

import (
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// A cell has two limits on its data. The disk budget bounds all rows and the Redis keys. The byte budget bounds only
// the part that nodes may hold in memory. The bytes that count against the disk budget alone are called cold: sleeping
// sessions, the items of collections, idempotency records, and the sessions that a handoff to another cell or a restore
// holds temporarily.

var (
	coldInSessions    = coldSum(100, (*Session).coldBytes)
	coldInExported    = coldSum(101, func(e *exportedSession) int { return e.header.Bytes() })
	coldInStaged      = coldSum(102, func(s *stagedSpace) int { return s.space.Bytes() })
	coldInStagedItems = coldSum(106, (*stagedItems).bytes)
	coldInRestores    = coldSum(131, (*Restore).bytes)
)

func coldSum[V any](id byte, bytes func(*V) int) *table.Sum[V] {
	return &table.Sum[V]{ID: id, Term: func(k table.Key, v *V) (table.Key, table.Counts) {
		if n := bytes(v); n > 0 {
			return k, table.Counts{int64(n)}
		}
		return nil, table.Counts{}
	}}
}

func (s *Session) coldBytes() int {
	if s.IsAsleep() {
		return s.Bytes()
	}
	return s.ItemBytes()
}

func (r *Reader) coldBytes() uint64 {
	n := coldInSessions.Get(r, nil)[0] + coldInRestores.Get(r, nil)[0] + allRecords.Get(r, nil)[1]
	if r.cell != nil {
		n += coldInExported.Get(r, nil)[0] + coldInStaged.Get(r, nil)[0] + coldInStagedItems.Get(r, nil)[0]
	}
	return uint64(n)
}

// RowBytes returns the bytes that all rows count against the disk budget. It does not include the keys of Redis
// clients.
func (r *Reader) RowBytes() uint64 { return r.tables.Reader().Bytes() }

func (r *Reader) allBytes() uint64 { return r.RowBytes() + r.keyspace.UsedBytes() }

// ByteBudget returns the usage and the limit of the byte budget, which bounds the data that nodes may hold in memory.
// The usage includes the keys of Redis clients, but no sleeping sessions, items of collections or idempotency records.
func (r *Reader) ByteBudget() (used, limit uint64) {
	return r.allBytes() - r.coldBytes(), r.cluster.GetByteBudget()
}

// DiskBudget returns the usage and the limit of the disk budget, which bounds all replicated data. The usage includes
// the bytes that are reserved for sessions that are about to arrive from another cell.
func (r *Reader) DiskBudget() (used, limit uint64) {
	return r.allBytes() + r.cell.GetReservedBytes(), r.cluster.GetDiskBudget()
}

// left returns the unused part of a budget, which is negative if the budget is exceeded.
func left(used, limit uint64) int64 { return int64(min(limit, math.MaxInt64)) - int64(used) }

// diskLeft returns the unused bytes of the disk budget, which are negative if the budget is exceeded. While
// IsShortOfDisk is true, the result is at most 0.
func (r *Reader) diskLeft() int64 {
	n := left(r.DiskBudget())
	if r.IsShortOfDisk() {
		return min(n, 0)
	}
	return n
}

// IsShortOfDisk reports whether the cell refuses growth because of low disks: a voter is low, and the voters that serve
// and are not low are no majority. A voter that is down does not count, because the cell would then stop when the low
// voter's disk is full.
func (r *Reader) IsShortOfDisk() bool {
	if !slices.ContainsFunc(r.cluster.GetLowDisks(), r.IsValidOwner) {
		return false
	}
	low, healthy := 0, 0
	for _, id := range r.cluster.GetVoters() {
		switch w := r.Worker(id); {
		case r.HasLowDisk(id):
			low++
		case w != nil && w.State != wire.WorkerState_WORKER_STATE_FENCED:
			healthy++
		}
	}
	return low > 0 && healthy <= len(r.cluster.GetVoters())/2
}

// HasLowDisk reports whether the current incarnation of a worker has reported that its free disk space is below the
// reserve.
func (r *Reader) HasLowDisk(worker string) bool {
	return slices.ContainsFunc(r.cluster.GetLowDisks(), func(o *wire.Owner) bool { return o.GetWorker() == worker && r.IsValidOwner(o) })
}

// BudgetLeft returns by how many bytes the data that nodes hold in memory may still grow: the smaller remainder of the
// byte budget and the disk budget. It is negative if a budget is exceeded.
func (r *Reader) BudgetLeft() int64 { return min(left(r.ByteBudget()), r.diskLeft()) }

// WouldExceedBudget reports whether n more bytes of data that nodes hold in memory would exceed the byte budget or the
// disk budget (S9).
func (r *Reader) WouldExceedBudget(n int) bool { return r.WouldExceedBudgets(n, 0) }

// WouldExceedBudgets reports whether a growth by n bytes would exceed the disk budget or the byte budget. The second
// argument is the part of n that stays on disk, such as items of collections, and so counts against the disk budget
// only. Either argument may be negative.
func (r *Reader) WouldExceedBudgets(n, cold int) bool {
	if n > 0 && int64(n) > r.diskLeft() {
		return true
	}
	// If the growth fits even with the cold bytes counted, as it mostly does, the sums of cold bytes need not be read.
	warm := int64(n - cold)
	return warm > 0 && warm > left(r.allBytes(), r.cluster.GetByteBudget()) && warm > left(r.ByteBudget())
}
