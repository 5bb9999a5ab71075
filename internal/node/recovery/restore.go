package recovery

import (
	"context"
	"io"

	"github.com/baton-cluster/baton/cluster/datadir"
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
// is invalid), UNKNOWN_CELL, WRONG_CLUSTER, UNAVAILABLE.
func Restore(ctx context.Context, c NewCluster, r io.Reader) (SnapshotInfo, error) {
	var info SnapshotInfo
	if err := restoreFile(ctx, c, r, lastStepOfRestore(&info)); err != nil {
		return SnapshotInfo{}, err
	}
	return info, nil
}

// lastStepOfRestore returns the step that describes the new cluster in info, and records its limits as if
// its first node had been configured with them. A different value in that node's configuration then changes them.
func lastStepOfRestore(info *SnapshotInfo) lastStep {
	return lastStep{
		Files: []string{LimitsFile},
		Run: func(lock *datadir.DirLock, st *store.Store) error {
			*info = snapshotInfo(st)
			info.WaitingTasks = st.CountWaits()
			return lock.WriteFile(LimitsFile, LimitsInForce(st.Reader))
		},
	}
}

// LimitsFile is the file in the data directory that records the limits with which the node last started, keyed by name.
const LimitsFile = "limits.json"

// LimitsInForce returns those limits of a cluster that a node's configuration can set, keyed as in LimitsFile.
func LimitsInForce(st *store.Reader) map[string]uint64 {
	return map[string]uint64{
		"redis-budget": st.Cluster().GetRedisBudget(),
		"disk-budget":  st.Cluster().GetDiskBudget(),
		"lease":        uint64(st.LeaseDuration().Microseconds()),
	}
}
