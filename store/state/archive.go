package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// BackupPolicies holds the one row with the cluster's backup policy, which other cells copy from the first.
var BackupPolicies = table.Declare(&table.Table[wire.BackupPolicy]{
	ID: 157, Name: "backup policy", Key: singleton[wire.BackupPolicy], Code: table.Message[wire.BackupPolicy], Cached: true,
})

// Archives holds the one row with the progress of this cell's archive. It exists while the policy has a target, and is not paused.
var Archives = table.Declare(&table.Table[wire.ArchiveProgress]{
	ID: 158, Name: "archive", Key: singleton[wire.ArchiveProgress], Code: table.Message[wire.ArchiveProgress], Cached: true,
})

// BackupPolicy returns the cluster's backup policy, or nil.
func (r *Reader) BackupPolicy() *wire.BackupPolicy { return BackupPolicies.Get(r, nil) }

// Archive returns the progress of this cell's archive, or nil if the policy has no target, or is paused.
func (r *Reader) Archive() *wire.ArchiveProgress { return Archives.Get(r, nil) }

// wallTrustedWithinUS is how far a leader's wall clock may be from the voters' agreed time, and still count as right.
const wallTrustedWithinUS = 2_000_000

// UnixUSOf returns the Unix time of an entry near the present one, given the entry's two times. That is the leader's
// wall clock, which is exact, unless the voters' clocks contradict it.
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
