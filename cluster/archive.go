package cluster

import (
	"context"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// archiveGraceDivisor limits how long an erasure waits for the continuous backup to upload log entries before it
	// deletes them: for the limit erase-within divided by this number, and at most for archiveGraceMax.
	archiveGraceDivisor = 8
	archiveGraceMax     = time.Minute
	// archivePoll is how often an erasure checks the progress of the continuous backup while it waits for the upload.
	archivePoll = 100 * time.Millisecond
)

// ReadApplied reads the log entry at index, which this node must have applied, into out. An entry that the state
// machine has skipped reads as a no-op (see group.AsApplied), so that a replay reaches the same state. ReadApplied
// fails with raft.ErrLogNotFound if the entry was trimmed.
func (c *Cluster) ReadApplied(index uint64, out *raft.Log) error {
	return group.AsApplied(c.log.GetStoredLog)(index, out)
}

// LogBytes returns the total size of the entries that this node has appended to its Raft log since it started.
func (c *Cluster) LogBytes() uint64 { return c.log.BytesWritten() }

// archiveWait keeps log entries from being deleted before the continuous backup (the archive) has uploaded them. It
// reads the backup's progress from the replica. Every node keeps those entries, because any node may become the leader
// and have to upload them.
type archiveWait struct {
	view  func(func(*state.Reader))
	group interface {
		ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	}
	clock env.Clock
}

func (c *Cluster) archiveWait() archiveWait { return archiveWait{c.fsm.View, c, c.cfg.Clock} }

func (a archiveWait) progress() (p *wire.ArchiveProgress) {
	a.view(func(st *state.Reader) { p = st.Archive() })
	return p
}

// oldestUnarchived returns the index of the oldest log entry that the continuous backup has not uploaded yet, or
// math.MaxUint64 if there is no continuous backup.
func (a archiveWait) oldestUnarchived() uint64 {
	if p := a.progress(); p != nil {
		return p.GetIndex() + 1
	}
	return math.MaxUint64
}

// Grace returns the longest time that an erasure waits for the continuous backup to upload the log, or 0 if there is no
// continuous backup.
func (a archiveWait) Grace() (d time.Duration) {
	a.view(func(st *state.Reader) {
		if st.Archive() != nil {
			d = min(st.EraseWithin()/archiveGraceDivisor, archiveGraceMax)
		}
	})
	return d
}

// AwaitShipped asks the leader to upload all entries committed so far to the continuous backup, and waits for the
// upload. After the duration that Grace returns, it gives up and returns nil, because unreachable backup storage must
// not keep deleted data on the node (P10).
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
	wanted := res[0].GetPosition() >> state.PositionBits
	for end := a.clock.Now() + a.Grace(); err == nil && a.oldestUnarchived() <= wanted && a.clock.Now() < end; {
		err = env.Sleep(ctx, a.clock, archivePoll)
	}
	return err
}
