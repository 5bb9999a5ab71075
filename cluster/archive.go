package cluster

import (
	"context"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// An erasure waits for the archive for the part archiveGraceDivisor of the cluster's deadline, but at most for archiveGraceMax.
	archiveGraceDivisor = 8
	archiveGraceMax     = time.Minute
	// archivePoll is how often it looks meanwhile.
	archivePoll = 100 * time.Millisecond
)

// ReadApplied reads an entry that this node has applied, as its state machine got it. It fails with raft.ErrLogNotFound if the
// entry was trimmed.
func (c *Cluster) ReadApplied(index uint64, out *raft.Log) error {
	return group.AsApplied(c.log.GetStoredLog)(index, out)
}

// LogBytes returns the size of the entries that were appended since the start.
func (c *Cluster) LogBytes() uint64 { return c.log.BytesWritten() }

// archiveWait is the log's side of the continuous backup: each node keeps the entries that the archive lacks, because any
// node may have to ship them.
type archiveWait struct {
	view  func(func(*store.Reader))
	group interface {
		ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	}
	clock env.Clock
}

func (c *Cluster) archiveWait() archiveWait { return archiveWait{c.fsm.View, c, c.cfg.Clock} }

func (a archiveWait) progress() (p *wire.ArchiveProgress) {
	a.view(func(st *store.Reader) { p = st.Archive() })
	return p
}

// oldestUnarchived implements group.Config.OldestUnarchived.
func (a archiveWait) oldestUnarchived() uint64 {
	if p := a.progress(); p != nil {
		return p.GetIndex() + 1
	}
	return math.MaxUint64
}

// Grace returns how long an erasure waits for the archive, or 0 if there is none.
func (a archiveWait) Grace() (d time.Duration) {
	a.view(func(st *store.Reader) {
		if st.Archive() != nil {
			d = min(st.EraseWithin()/archiveGraceDivisor, archiveGraceMax)
		}
	})
	return d
}

// AwaitShipped asks the leader to ship the log up to now. It returns when that is done, or the grace has passed: a dead
// target must not keep deleted data on the node (P10).
func (a archiveWait) AwaitShipped(ctx context.Context) error {
	p := a.progress()
	if p == nil {
		return nil
	}
	note := &wire.NoteArchive{Epoch: p.GetEpoch(), Kind: &wire.NoteArchive_Wanted{Wanted: true}}
	res, err := a.group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_NoteArchive{NoteArchive: note}})
	if err != nil {
		return err
	}
	wanted := res[0].GetPosition() >> store.PositionBits
	for end := a.clock.Now() + a.Grace(); err == nil && a.oldestUnarchived() <= wanted && a.clock.Now() < end; {
		err = env.Sleep(ctx, a.clock, archivePoll)
	}
	return err
}
