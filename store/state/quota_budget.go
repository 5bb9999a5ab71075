package state

import (
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// A cell has two limits on its data. The disk budget bounds all rows and the Redis keys. The Redis budget bounds those
// keys alone, because every node holds them in memory. Of rows, a replica holds only bounded caches.

// RowBytes returns the bytes that all rows count against the disk budget. It does not include the keys of Redis
// clients.
func (r *Reader) RowBytes() uint64 { return r.tables.Reader().Bytes() }

// RedisBudget returns the bytes of all Redis keys, and their limit.
func (r *Reader) RedisBudget() (used, limit uint64) {
	return r.keyspace.UsedBytes(), r.cluster.GetRedisBudget()
}

// DiskBudget returns the usage and the limit of the disk budget, which bounds all replicated data. The usage includes
// the bytes that are reserved for sessions that are about to arrive from another cell.
func (r *Reader) DiskBudget() (used, limit uint64) {
	return r.RowBytes() + r.keyspace.UsedBytes() + r.cell.GetReservedBytes(), r.cluster.GetDiskBudget()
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

// RedisBytesLeft returns by how many bytes the Redis keys may still grow within both budgets. It is negative if a
// budget is exceeded.
func (r *Reader) RedisBytesLeft() int64 { return min(left(r.RedisBudget()), r.diskLeft()) }

// WouldExceedBudget reports whether a growth by n bytes, which may be negative, would exceed the disk budget (S9).
func (r *Reader) WouldExceedBudget(n int) bool { return n > 0 && int64(n) > r.diskLeft() }
