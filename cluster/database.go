package cluster

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/env"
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
func openDatabase(f *fsm.FSM, disk raftlog.Disk, dir string, cfg database.Config, snaps raft.SnapshotStore, onDamage func()) (raft.SnapshotStore, error) {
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

// diskFunc is a raftlog.Disk.
type diskFunc func(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error)

func (f diskFunc) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	return f(dir)
}

// openStores opens Raft's stores and the database. If the checkpoint of the newest snapshot is damaged, it waits for the
// snapshot of another node, until ctx ends.
func (c *Cluster) openStores(ctx context.Context) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	logs, stable, snaps, closer, err := c.cfg.Disk.Open(c.cfg.Dir)
	if err != nil {
		return nil, nil, nil, nil, err
	}
	cfg := database.Config{CacheBytes: c.cfg.CacheBytes, Log: c.cfg.Log, OnFailure: func(err error) {
		c.group.StopOnFatalError(wire.Errorf(wire.Code_INTERNAL, "the database cannot be written: %v; this node stops: check the disk", err))
	}}
	if c.lender.snaps, err = openDatabase(c.fsm, c.cfg.Disk, c.cfg.Dir, cfg, snaps, c.Scrub.wakeUp); err == nil {
		if err = c.fsm.CheckCheckpoint(false); err != nil {
			err = c.replaceSnapshot(ctx, stable, raftlog.BadSnapshotError("in "+c.cfg.Dir, err))
		}
	}
	if err != nil {
		_ = closer.Close()
		return nil, nil, nil, nil, err
	}
	return logs, stable, c.lender.snaps, closer, nil
}

// replaceSnapshot adds a snapshot of another node that is at least as new as this node's. Log and vote stay, so the node
// goes on under its id, and the damaged files stay until the new ones are verified. It returns damage if that is not
// about the files' content, or if the node has never had a peer.
func (c *Cluster) replaceSnapshot(ctx context.Context, stable raft.StableStore, damage error) error {
	listed, err := c.lender.snaps.List()
	term, _ := stable.GetUint64([]byte(raftlog.TermKey))
	if err != nil || term == 0 || !errors.Is(damage, raftlog.ErrDamaged) {
		return damage
	}
	addrs := slices.Clone(c.record.peers())
	for _, s := range listed[0].Configuration.Servers {
		if string(s.ID) != c.cfg.ID {
			addrs = append(addrs, string(s.Address))
		}
	}
	if len(addrs) == 0 {
		return damage
	}
	addrs = slices.Compact(slices.Sorted(slices.Values(append(addrs, c.cfg.Join...))))
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return addr == c.cfg.Advertise })
	c.cfg.Log.Error("the database's files are damaged: this node fetches those of another node, and keeps its log and its vote", "err", damage)
	for remind := c.cfg.Clock.Now() + findWarn; ; {
		var errs []error
		for _, addr := range addrs {
			if err = c.fetchSnapshot(ctx, addr, listed[0].Index, stable, term); err == nil {
				c.Scrub.noteRepair(addr)
				return nil
			}
			errs = append(errs, wire.Errorf(wire.CodeOf(err), "%s: %s", addr, shortCause(err)))
		}
		if now := c.cfg.Clock.Now(); now >= remind && ctx.Err() == nil {
			remind = now + findRemind
			c.cfg.Log.Warn("no other node has sent its database yet: start one whose files are intact, or see `baton recover`", "err", errors.Join(errs...))
		}
		if env.Sleep(ctx, c.cfg.Clock, c.cfg.Timings.Find) != nil {
			return wire.Errorf(wire.Code_SNAPSHOT_BAD, "%s; no other node has sent its database", wire.AsError(damage).Message)
		}
	}
}

// fetchSnapshot stores the snapshot of the node at addr, as Raft stores that of a leader. term is this node's.
func (c *Cluster) fetchSnapshot(ctx context.Context, addr string, atLeast uint64, stable raft.StableStore, term uint64) error {
	in, err := borrowSnapshot(ctx, c.cfg.Peers, addr, atLeast)
	if err != nil {
		return err
	}
	m := in.meta
	if err := stable.SetUint64([]byte(raftlog.TermKey), max(term, m.Term)); err != nil {
		return err
	}
	_, trans := raft.NewInmemTransport("") // it only encodes the addresses
	sink, err := c.lender.snaps.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, trans)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, in); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// DatabaseStats describes this node's database.
func (c *Cluster) DatabaseStats() database.Stats { return c.fsm.DatabaseStats() }
