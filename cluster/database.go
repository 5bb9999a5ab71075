package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// TunedDisk is a raftlog.Disk that also configures the database and the length of the log. Simulations use their own
// files that way, and frequent write-backs and snapshots.
type TunedDisk interface {
	TuneDatabase(*database.Config)
	LogLimits() group.LogLimits // zero: the defaults
}

// openDatabase gives f a database in the data directory dir, beside the stores that disk has opened. It returns the
// snapshot store to use in place of snaps.
func openDatabase(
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

// diskWithDatabase is a raftlog.Disk that also opens a state machine's database, and checks the newest checkpoint.
type diskWithDatabase struct{ c *Cluster }

func (d diskWithDatabase) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	c := d.c
	logs, stable, snaps, closer, err := c.cfg.Disk.Open(dir)
	if err != nil {
		return nil, nil, nil, nil, err
	}
	cfg := database.Config{CacheBytes: c.cfg.CacheBytes, Room: c.cfg.Room, Clock: c.cfg.Clock, Log: c.cfg.Log, OnFailure: func(err error) {
		c.group.StopOnFatalError(
			wire.Errorf(wire.Code_INTERNAL, "the database cannot be written: %v; this node stops: check the disk", err),
		)
	}}
	if c.lender.snaps, err = openDatabase(c.fsm, c.cfg.Disk, dir, cfg, snaps, c.Scrub.wakeUp); err == nil {
		if err = c.fsm.CheckCheckpoint(false); err != nil {
			err = raftlog.BadSnapshotError("in "+dir, err)
		}
	}
	if err != nil {
		_ = closer.Close()
		return nil, nil, nil, nil, err
	}
	return logs, stable, c.lender.snaps, closer, nil
}

// replaceSnapshot gives a data directory an intact snapshot that is at least as new as its damaged one, and returns its
// source. That is the first node at addrs that has such a snapshot. If there is none, it rebuilds the snapshot.
//
// Log and vote stay, and so do the damaged files until the new ones are verified. The next start discards the log if it
// does not fit the snapshot. The error wraps raftlog.ErrDamaged if log and vote cannot stay.
func replaceSnapshot(
	ctx context.Context,
	disk raftlog.Disk,
	room database.Room,
	dir string,
	peers *peer.Peers,
	addrs []string,
) (from string, err error) {
	logs, stable, snaps, closer, err := disk.Open(dir)
	if err != nil {
		return "", err
	}
	defer closer.Close()
	f := fsm.New(nil)
	defer f.Close()
	term, _ := stable.GetUint64([]byte(raftlog.TermKey))
	listed, err := snaps.List()
	if err == nil {
		snaps, err = openDatabase(f, disk, dir, database.Config{Room: room}, snaps, func() {})
	}
	if err == nil && (term == 0 || len(listed) == 0) {
		err = raftlog.DamagedFileError(dir, "its vote or its snapshot is missing")
	}
	if err != nil {
		return "", err
	}
	var errs []error
	for _, addr := range addrs {
		in, err := borrowSnapshot(ctx, peers, addr, listed[0].Index)
		if err == nil {
			err = stable.SetUint64([]byte(raftlog.TermKey), max(term, in.meta.Term)) // as Raft does
		}
		if err == nil {
			err = storeSnapshot(snaps, in.meta, in)
		}
		if err == nil {
			return addr, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	if !room.FitsSnapshot(uint64(listed[0].Size)) {
		return "", database.ErrNoRoom
	}
	r, err := newRebuilder(f, snaps, logs, peers)
	if err != nil {
		return "", raftlog.DamagedFileError(dir, err)
	}
	for _, addr := range addrs {
		if err = r.fromNode(ctx, addr); err == nil {
			return addr + " and the log", nil
		}
		errs = append(errs, fmt.Errorf("an older state of %s: %w", addr, err))
	}
	if err = r.fromOwnLog(); err == nil {
		return "this node's log", nil
	}
	errs = append(errs, fmt.Errorf("this node's log: %w", err))
	return "", fmt.Errorf("no node has sent its snapshot: %w", errors.Join(errs...))
}

func storeSnapshot(snaps raft.SnapshotStore, m *raft.SnapshotMeta, stream io.Reader) error {
	sink, err := raftlog.CreateSnapshot(snaps, m)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, stream); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// DatabaseStats describes a node's database, its newest snapshot, and its checks.
type DatabaseStats struct {
	database.Stats
	Backlog fsm.Backlog
	Scrub   ScrubStatus
	Reclaim ReclaimStatus
}

// DatabaseStats describes this node's database.
func (c *Cluster) DatabaseStats() DatabaseStats {
	return DatabaseStats{c.fsm.DatabaseStats(), c.fsm.Backlog(), c.Scrub.Status(), c.Reclaimer.Status()}
}
