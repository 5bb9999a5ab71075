// Package statedb opens the database of the replicated state in a data directory. A running node, a repair and an
// offline recovery all open it in this way. The package is not a stable API.
package statedb

import (
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
)

// TunedDisk is an optional interface of a raftlog.Disk, with which the disk overrides settings of the database and of
// the log. Simulations implement it to give the database a simulated file system, and to make the node write to the
// database and take snapshots far more often.
type TunedDisk interface {
	TuneDatabase(*database.Config)
	// LogLimits returns when to take snapshots, and how much log to keep. The zero value selects the defaults.
	LogLimits() group.LogLimits
}

// Open opens the database of the state machine f in the data directory dir. snaps is the snapshot store that disk has
// opened for that directory. From now on, the caller must use the returned snapshot store instead, which also manages
// the snapshots' database files. The caller must close f, even after an error.
//
// onDamage is called when a snapshot cannot be sent to another node because its files are damaged. It must not block.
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
