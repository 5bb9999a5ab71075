package cluster

import (
	"io"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/internal/diskspace"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/repair"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// diskWithDatabase wraps Config.Disk. When the Raft group opens its log and snapshots, the wrapper also opens the
// database of the replicated state, and checks the files of the newest snapshot.
type diskWithDatabase struct{ c *Cluster }

func (d diskWithDatabase) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	c := d.c
	logs, stable, snaps, closer, err := c.cfg.Disk.Open(dir)
	if err != nil {
		return nil, nil, nil, nil, err
	}
	cfg := database.Config{
		CacheBytes:   c.cfg.CacheBytes,
		SummaryBytes: c.cfg.SummaryBytes,
		FileLimit:    c.cfg.FileLimit,
		DiskSpace:    c.cfg.DiskSpace,
		Clock:        c.cfg.Clock,
		Log:          c.cfg.Log,
		OnFailure: func(err error) {
			c.group.StopOnFatalError(
				wire.Errorf(wire.Code_INTERNAL, "the database cannot be written: %v; this node stops: check the disk", err),
			)
		},
	}
	if c.snapshots, err = statedb.Open(c.fsm, c.cfg.Disk, dir, cfg, snaps, c.Scrub.CheckNow); err == nil {
		if err = c.fsm.CheckCheckpoint(false); err != nil {
			err = raftlog.BadSnapshotError("in "+dir, err)
		}
	}
	if err != nil {
		_ = closer.Close()
		return nil, nil, nil, nil, err
	}
	return logs, stable, c.snapshots, closer, nil
}

// DatabaseStats holds the metrics of a node's database: its sizes and counters, the summaries of logins, the log applied since
// the newest snapshot, the results of the checks for damage, and the progress in removing deleted data.
type DatabaseStats struct {
	database.Stats
	Summaries table.SummaryStats
	Backlog   fsm.Backlog
	Scrub     repair.ScrubStatus
	Reclaim   diskspace.ReclaimStatus
}

// DatabaseStats describes this node's database.
func (c *Cluster) DatabaseStats() DatabaseStats {
	return DatabaseStats{c.fsm.DatabaseStats(), c.fsm.LoginSummaries(), c.fsm.Backlog(), c.Scrub.Status(), c.Reclaimer.Status()}
}
