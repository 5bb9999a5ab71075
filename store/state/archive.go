package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// BackupPolicies holds a single row, the cluster's backup policy. The policy is set in the first cell, and the other
// cells copy it.
var BackupPolicies = table.Declare(&table.Table[wire.BackupPolicy]{
	ID: 157, Name: "backup policy", Key: singleton[wire.BackupPolicy], Code: table.Message[wire.BackupPolicy], Cached: true,
})

// Archives holds a single row, which records how far this cell's continuous backup has been uploaded. The row exists
// while the backup policy names a target and is not paused.
var Archives = table.Declare(&table.Table[wire.ArchiveProgress]{
	ID: 158, Name: "archive", Key: singleton[wire.ArchiveProgress], Code: table.Message[wire.ArchiveProgress], Cached: true,
})

// BackupPolicy returns the cluster's backup policy, or nil.
func (r *Reader) BackupPolicy() *wire.BackupPolicy { return BackupPolicies.Get(r, nil) }

// Archive returns how far this cell's continuous backup has been uploaded. It returns nil if the backup policy names no
// target, or is paused.
func (r *Reader) Archive() *wire.ArchiveProgress { return Archives.Get(r, nil) }

// wallTrustedWithinUS is how many microseconds the leader's wall clock may differ from the time that the voters have
// agreed on. Beyond that, UnixUSOf ignores the leader's clock.
const wallTrustedWithinUS = 2_000_000

// UnixUSOf returns the Unix time, in microseconds, of a log entry that is close to the last applied one. The arguments
// are the two times that the leader has stamped on the entry: log time without its jumps, and the leader's wall clock.
// The result is the wall clock, which is more exact, unless it is far from the time that the voters' clocks have agreed
// on. Then the result is the agreed time.
func (r *Reader) UnixUSOf(entryTimeUS uint64, wallUS int64) int64 {
	clock := r.WallClock()
	agreed := int64(entryTimeUS) + clock.GetOffsetUs() + int64(clock.GetPendingUs())
	if clock == nil || max(wallUS-agreed, agreed-wallUS) <= wallTrustedWithinUS {
		return wallUS
	}
	return agreed
}

// UnixUS returns the Unix time of the entry that is being applied.
func (tx *Tx) UnixUS() int64 { return tx.UnixUSOf(tx.EntryTimeUS(), tx.wallUS) }
