package state

import (
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// The disk budget bounds all rows and the keyspace. The byte budget bounds the part of them that nodes may hold in
// memory. The other bytes are cold: sleeping sessions, items, and what a handoff or a restore keeps or has staged.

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
	n := coldInSessions.Get(r, nil)[0] + coldInRestores.Get(r, nil)[0]
	if r.cell != nil {
		n += coldInExported.Get(r, nil)[0] + coldInStaged.Get(r, nil)[0] + coldInStagedItems.Get(r, nil)[0]
	}
	return uint64(n)
}

// RowBytes returns the charge of all rows. It omits the keyspace.
func (r *Reader) RowBytes() uint64 { return r.tables.Reader().Bytes() }

func (r *Reader) allBytes() uint64 { return r.RowBytes() + r.keyspace.UsedBytes() }

// ByteBudget returns the bytes of awake sessions, without their items, and of keys, and their shared limit.
func (r *Reader) ByteBudget() (used, limit uint64) {
	return r.allBytes() - r.coldBytes(), r.cluster.GetByteBudget()
}

// DiskBudget returns the bytes of all sessions, their items and the keys, and their shared limit. used includes what an
// incoming handoff has reserved.
func (r *Reader) DiskBudget() (used, limit uint64) {
	return r.allBytes() + r.cell.GetReservedBytes(), r.cluster.GetDiskBudget()
}

// left returns the unused part of a budget, which is negative if the budget is exceeded.
func left(used, limit uint64) int64 { return int64(min(limit, math.MaxInt64)) - int64(used) }

// diskLeft returns the unused part of the disk budget. There is none while the cell is short of disk.
func (r *Reader) diskLeft() int64 {
	n := left(r.DiskBudget())
	if r.IsShortOfDisk() {
		return min(n, 0)
	}
	return n
}

// IsShortOfDisk reports whether the cell refuses growth because of low disks: a voter is low, and the voters that serve
// and are not low are no majority. A voter that is down does not count, because the cell would then stop when the low
// voter's disk is full. At feature level 1 any low worker suffices.
func (r *Reader) IsShortOfDisk() bool {
	if !slices.ContainsFunc(r.cluster.GetLowDisks(), r.IsValidOwner) {
		return false
	}
	if r.FeatureLevel() < 2 {
		return true
	}
	low, sound := 0, 0
	for _, id := range r.cluster.GetVoters() {
		switch w := r.Worker(id); {
		case r.HasLowDisk(id):
			low++
		case w != nil && w.State != wire.WorkerState_WORKER_STATE_FENCED:
			sound++
		}
	}
	return low > 0 && sound <= len(r.cluster.GetVoters())/2
}

// HasLowDisk reports whether the current incarnation of a worker has reported that its free disk is below the reserve.
func (r *Reader) HasLowDisk(worker string) bool {
	return slices.ContainsFunc(r.cluster.GetLowDisks(), func(o *wire.Owner) bool { return o.GetWorker() == worker && r.IsValidOwner(o) })
}

// BudgetLeft returns by how many bytes awake sessions and keys may grow. It is negative if a budget is exceeded.
func (r *Reader) BudgetLeft() int64 { return min(left(r.ByteBudget()), r.diskLeft()) }

// WouldExceedBudget reports whether growing by n bytes, none of which are cold, would pass a budget (S9).
func (r *Reader) WouldExceedBudget(n int) bool { return r.WouldExceedBudgets(n, 0) }

// WouldExceedBudgets is WouldExceedBudget for n bytes of which cold bytes count only against the disk budget. Either
// may be negative.
func (r *Reader) WouldExceedBudgets(n, cold int) bool {
	if n > 0 && int64(n) > r.diskLeft() {
		return true
	}
	// Most Writes need not read the sums.
	warm := int64(n - cold)
	return warm > 0 && warm > left(r.allBytes(), r.cluster.GetByteBudget()) && warm > left(r.ByteBudget())
}
