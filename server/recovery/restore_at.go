package recovery

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/backup"
)

// Moment names a state in a continuous backup. Without Time and Index, that is the newest state.
type Moment struct {
	// Target is required.
	Target backup.Target
	// Time selects the state after the last log entry up to that millisecond.
	Time time.Time
	// Index selects the state after that log entry. Each cell has its own indexes, so a restore of all cells needs Time.
	Index uint64
	// FromCluster is the hexadecimal id of the cluster whose backup is meant. It is required if the target has several.
	FromCluster string
	// FromChains names one chain for each cell that has several in that cluster, as after the cell's recovery.
	FromChains []string
	// Without names the later revocations that the restore must not repeat, because a thief has made them: as token:NAME,
	// user:NAME, session:ID, or by:OPERATOR.
	Without []string
	// Access is LatestAccess or RestoredAccess. It is required if operators, lock-outs or access rules have changed after the
	// moment, and says which of them the new cluster has.
	Access string
	// OnProgress, if set, is called often with the bytes that have been read, and with the bytes to read.
	OnProgress func(done, total int64)
}

// Restored describes the result of [RestoreAt].
type Restored struct {
	SnapshotInfo
	FromCluster string `json:"from_cluster,omitempty"`
	// ReachedIndex and ReachedTime are those of the last entry that was restored. The archive alone cannot show that its end is
	// missing, so compare them with what you expect.
	ReachedIndex uint64    `json:"reached_index,omitempty"`
	ReachedTime  time.Time `json:"reached_time,omitzero"`
	// At is the Moment.Time with which to restore the other cells. It is zero after a restore to an index.
	At time.Time `json:"at,omitzero"`
	// IsEarlier is set if a handoff of slots between cells has forced an earlier moment.
	IsEarlier bool `json:"is_earlier,omitempty"`
	// EarlyEnds lists the cells whose backups end before the moment. Such a cell was idle, or else its uploads had failed, and
	// its later writes are missing.
	EarlyEnds []EarlyEnd `json:"early_ends,omitempty"`
	// OtherHistories has a warning for each clone or rollback that has had another history than the restored one.
	OtherHistories []string `json:"other_histories,omitempty"`
	// Withdrawals lists the later revocations in this cell's log.
	Withdrawals []Withdrawal `json:"withdrawals,omitempty"`
	// TakenBack has a line of text for each later expulsion, and change of the backups' keys. The new cluster lacks them.
	TakenBack []string `json:"taken_back,omitempty"`
}

// EarlyEnd is the last moment in the backup of a cell.
type EarlyEnd struct {
	Cell string    `json:"cell"`
	Time time.Time `json:"time"`
}

// RestoreAt is [Restore] for a moment of a continuous backup. Besides the errors of that function, it fails with
// BAD_REQUEST if the moment is outside the backup, or if it is in doubt which cluster is meant. A file that is missing,
// damaged or of another chain gives SNAPSHOT_BAD.
func RestoreAt(ctx context.Context, c NewCluster, at Moment) (Restored, error) {
	var info SnapshotInfo
	read, err := replayArchive(ctx, c, at, c.lastStepOfRestore(&info))
	if err != nil {
		return Restored{}, err
	}
	var ends []EarlyEnd
	for _, end := range read.EarlyEnds {
		ends = append(ends, EarlyEnd(end))
	}
	return Restored{
		SnapshotInfo: info, FromCluster: read.Cluster, ReachedIndex: read.Index, ReachedTime: read.Reached.Time,
		At: read.Plan.Time, IsEarlier: read.IsEarlier, EarlyEnds: ends, TakenBack: read.TakenBack, Withdrawals: read.Withdrawals,
		OtherHistories: read.OtherHistories(),
	}, nil
}
