package recovery

import (
	"context"
	"io"

	"github.com/baton-cluster/baton/store"
)

// Restore creates a single-node cluster from a backup, in an empty data
// directory. As with [Recover], the cluster has a new id, so it rejects the
// nodes of the former cluster and of other clusters restored from the same
// backup. With several cells it restores one cell; see NewCluster.ClusterID.
//
// A restore is all or nothing. After an error the directory is as it was. If the process is killed, server.Open refuses
// the directory, and the next Restore replaces its content. To end a restore promptly, cancel ctx and also make the
// reads of r fail.
//
// Errors: SNAPSHOT_BAD, BAD_REQUEST (the directory is not empty, or a field
// is invalid or missing), UNKNOWN_CELL, WRONG_CLUSTER, UNAVAILABLE.
func Restore(ctx context.Context, c NewCluster, r io.Reader) (SnapshotInfo, error) {
	var info SnapshotInfo
	if err := restoreFile(ctx, c, r, c.lastStepOfRestore(&info)); err != nil {
		return SnapshotInfo{}, err
	}
	return info, nil
}

// lastStepOfRestore returns the step that describes the new cluster in info.
func (c NewCluster) lastStepOfRestore(info *SnapshotInfo) lastStep {
	return func(st *store.Store) error {
		*info = snapshotInfo(st)
		info.WaitingTasks = st.CountWaits()
		info.PredatesLockOut = c.hasLaterLockOut(st)
		return nil
	}
}
