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

// ClocksAgreeWithinUS is how many microseconds two sources of the time may differ, and still count as showing the same
// time.
const ClocksAgreeWithinUS = 2_000_000

// AreClose reports whether two times, or two offsets of clocks, differ by at most ClocksAgreeWithinUS.
func AreClose(aUS, bUS int64) bool { return max(aUS-bUS, bUS-aUS) <= ClocksAgreeWithinUS }

// ClocksOffsetUS returns the Unix time that the voters' clocks have last agreed on, minus the time of entries. It
// includes a jump of log time that still waits for a decision.
func (r *Reader) ClocksOffsetUS() int64 {
	return r.WallClock().GetOffsetUs() + int64(r.WallClock().GetPendingUs())
}

// ArchiveTimeUS returns the time, in Unix microseconds, that the continuous backup gives a log entry which is close to
// the last applied one. The arguments are the two times that the leader has stamped on the entry: log time without its
// jumps, and the leader's wall clock.
//
// The result is the wall clock, which is more exact, unless it is far from the backup's own clock (see
// store/backup_archive_clock.go). A backup without a manifest goes by the voters' clocks instead.
func (r *Reader) ArchiveTimeUS(entryTimeUS uint64, wallUS int64) int64 {
	own := r.Archive().GetManifest().GetClock()
	expected := int64(entryTimeUS) + r.ClocksOffsetUS()
	switch {
	case own != nil:
		expected = int64(entryTimeUS) + own.OffsetUs
	case r.WallClock() == nil:
		return wallUS
	}
	if AreClose(wallUS, expected) {
		expected = wallUS
	}
	if floor := own.GetFloorUnixUs(); floor != 0 {
		return max(expected, floor)
	}
	return expected
}

// UnixUS returns the ArchiveTimeUS of the entry that is being applied.
func (tx *Tx) UnixUS() int64 { return tx.ArchiveTimeUS(tx.EntryTimeUS(), tx.wallUS) }
