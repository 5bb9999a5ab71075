// Package statedb opens the database of the replicated state in a data directory. A running node, a repair and an
// offline recovery all open it in this way.
package statedb

import (
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
)

// TunedDisk is a raftlog.Disk that also configures the database and the length of the log. Simulations use their own
// files that way, and frequent write-backs and snapshots.
type TunedDisk interface {
	TuneDatabase(*database.Config)
	LogLimits() group.LogLimits // zero: the defaults
}

// Open gives f a database in the data directory dir, beside the stores that disk has opened. It returns the
// snapshot store to use in place of snaps.
func Open(
	f *fsm.FSM,
	disk raftlog.Disk,
	dir string,
	cfg database.Config,
	snaps raft.SnapshotStore,
	onDamage func(),
) (raft.SnapshotStore, error) {
	cfg.Path = filepath.Join(dir, database.DirName)
	if tuner, ok := disk.(TunedDisk); ok {
		tuner.TuneDatabase(&cfg)
	}
	snaps, err := f.OpenDatabase(cfg, snaps, onDamage)
	if err != nil {
		return nil, raftlog.BadSnapshotError("in "+dir, err)
	}
	return snaps, nil
}
