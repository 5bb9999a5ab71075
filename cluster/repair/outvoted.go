package repair

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// replaceOutvoted replaces this node's database after a majority of the voters, listed in sources, has reported another
// state hash. It returns the address of the voter that has supplied the new database.
//
// The majority may share a fault, so replaceOutvoted first saves a snapshot of this node's own state for the operator.
// Afterwards it trims the log, because this node's copy of an entry may have caused the difference, and must not reach
// other nodes.
func (r *repairer) replaceOutvoted(ctx context.Context, sources []group.Server) (from string, err error) {
	// The fetched snapshot must be at least as new as this one. So the repair does not replay the entry at which the
	// states diverged.
	if err := r.cfg.Group.TakeSnapshot(); err != nil {
		return "", err
	}
	aside, err := setAsideOutvoted(r.cfg.FSM, r.cfg.Dir, r.cfg.Clock.Wall())
	if err != nil {
		return "", wire.Errorf(wire.Code_UNAVAILABLE, "the database cannot be set aside: %w", err)
	}
	r.cfg.Log.Warn(
		"most voters have another state, so this node's database was set aside: keep it until you know which is right",
		"files", aside,
	)
	// Give the sources time to apply the entries up to the new snapshot.
	if err := env.Sleep(ctx, r.cfg.Clock, repairPoll); err != nil {
		return "", err
	}
	if from, err = r.replaceDatabase(ctx, sources); err != nil {
		return "", err
	}
	return from, r.cfg.RaftLog().TrimBeforeSnapshot()
}

// setAsideOutvoted saves the newest snapshot of f in a new subdirectory of the data directory dir, and returns the
// subdirectory's path. `baton recover` can make a cluster from that subdirectory. To bound the disk space, at most two
// such subdirectories remain: the new one, and the oldest, which holds the node's state from before any replacement.
func setAsideOutvoted(f *fsm.FSM, dir string, now time.Time) (aside string, err error) {
	draft := filepath.Join(dir, database.DirName, "outvoted") // after a crash, the next start deletes it
	defer func() { err = errors.Join(err, os.RemoveAll(draft)) }()
	if err := writeSnapshotDir(f, dir, draft); err != nil {
		return "", err
	}
	ordinal := 1
	for _, former := range datadir.SetAsideDirs(dir) {
		switch {
		case !wire.IsOutvotedDir(former):
		case ordinal == 1:
			ordinal++
		default:
			if err := os.RemoveAll(former); err != nil {
				return "", err
			}
		}
	}
	aside = filepath.Join(dir, fmt.Sprint(datadir.SetAsideName(now), wire.OutvotedDirMark, ordinal))
	if err := os.Rename(draft, aside); err != nil {
		return "", err
	}
	return aside, raftlog.SyncDir(dir)
}

// writeSnapshotDir creates a data directory at the path in the argument to. The new directory gets the newest snapshot
// of f, an empty log, and a copy of the node's identity from the data directory dir.
func writeSnapshotDir(f *fsm.FSM, dir, to string) error {
	if err := os.MkdirAll(filepath.Join(to, raftlog.LogDir), 0o700); err != nil {
		return err
	}
	snaps, err := raftlog.OpenSnapshots(to)
	if err != nil {
		return err
	}
	create := func(m *raft.SnapshotMeta) (raft.SnapshotSink, error) { return raftlog.CreateSnapshot(snaps, m) }
	if err := f.ExportSnapshot(filepath.Join(to, database.DirName), create); err != nil {
		return err
	}
	return datadir.CopyIdentity(dir, to)
}
