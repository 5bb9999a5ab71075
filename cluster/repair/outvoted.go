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
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// replaceOutvoted replaces a database whose hash differs from that of sources, which are most of the voters. They may
// share a fault, so the database is set aside first. Its entries may be the cause, so they leave the log.
func (r *repairer) replaceOutvoted(ctx context.Context, sources []group.Server) (from string, err error) {
	// The replacement begins at this snapshot or later, and so after the entry at which the states have parted.
	if err := r.cfg.Group.TakeSnapshot(); err != nil {
		return "", err
	}
	aside, err := setAsideOutvoted(r.cfg.FSM, r.cfg.Dir, r.cfg.Clock.Wall())
	if err != nil {
		return "", wire.Errorf(wire.Code_UNAVAILABLE, "the database cannot be set aside: %w", err)
	}
	r.cfg.Log.Warn(
		"most voters have another state, so this node's database was set aside: keep it until you know which is right",
		"files",
		aside,
	)
	if err := env.Sleep(ctx, r.cfg.Clock, repairPoll); err != nil {
		return "", err
	}
	if from, err = r.replaceDatabase(ctx, sources); err != nil {
		return "", err
	}
	return from, r.cfg.RaftLog().TrimBeforeSnapshot()
}

// setAsideOutvoted keeps the newest snapshot of f in a new directory within dir, from which `baton recover` can make a
// cluster. Of such directories it leaves only the first, whose state is the node's own, and the new one.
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

// writeSnapshotDir creates the data directory to, with the identity in dir, the newest snapshot of f, and an empty log.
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
