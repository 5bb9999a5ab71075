// Package archiver writes a cell's continuous backup, as the replicated policy says. The leader ships the applied log in
// segments, writes bases and deletes expired files. Every node checks that it could do the same.
//
// It decides no rule of the chain: package archive and store/archive.go do. See internal/archive/DESIGN.md.
package archiver

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/archive"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/store"
)

// pollEvery is how often the leader looks at the replicated state for work.
const pollEvery = time.Second

// Log is the cell's Raft log on this node.
type Log interface {
	ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	Barrier(ctx context.Context) error
	LogTimeUS() uint64
	// ReadApplied reads an entry that this node has applied. It fails with raft.ErrLogNotFound if the entry was trimmed.
	ReadApplied(index uint64, out *raft.Log) error
	// LogBytes returns the size of the entries that were appended since the start.
	LogBytes() uint64
}

// State is this node's copy of the replicated state.
type State interface {
	View(func(*store.Reader))
	HashAt(index uint64) (hash, at uint64, ok bool)
}

// Config holds the dependencies of an Archiver. All fields are required.
type Config struct {
	Name  string // of this node
	Log   Log
	State State
	// OpenTarget returns the target of a policy, with this node's credentials.
	OpenTarget func(*wire.BackupPolicy) (backup.Target, error)
	// OpenBase returns the present state as a backup, encrypted as the policy says. The caller closes it. The plain content
	// passes through the writer that pace returns. info has Index and Sum.
	OpenBase func(pace func(io.Writer) io.Writer) (content io.ReadCloser, info backup.Info, err error)
	// KeepReserve is resources.KeepReserve for this node.
	KeepReserve func(w io.Writer, dir string) io.Writer
	Clock       env.Clock
	Logger      *slog.Logger
}

// Archiver is one node's part in the continuous backup. It is safe for concurrent use.
type Archiver struct {
	cfg     *Config
	backlog *backlog
	prober  *prober
	// Segments and bases have their own connections, so that a long base delays no segment.
	segments, bases *connection
	terms           atomic.Int32 // the calls of Lead in progress
}

// New returns an Archiver. It starts no goroutine: see Lead and Probe.
func New(cfg Config) *Archiver {
	return &Archiver{
		cfg:     &cfg,
		backlog: &backlog{log: cfg.Log},
		prober:  &prober{cfg: &cfg, to: newConnection(&cfg, "this node could not write backups if it were the leader")},
		segments: newConnection(
			&cfg,
			"the log is not being backed up",
		),
		bases: newConnection(&cfg, "a base of the backup was not written, or old files were not deleted"),
	}
}

// Lead writes the archive until term ends. A target that hangs does not delay its return.
func (a *Archiver) Lead(term context.Context) {
	a.terms.Add(1)
	defer a.terms.Add(-1)
	var both sync.WaitGroup
	both.Go(func() { (&shipper{cfg: a.cfg, to: a.segments, backlog: a.backlog}).run(term) })
	both.Go(func() { (&keeper{cfg: a.cfg, to: a.bases}).run(term) })
	both.Wait()
	a.segments.clearProblem()
	a.bases.clearProblem()
}

// Probe checks from time to time that this node can write to the target, until ctx ends.
func (a *Archiver) Probe(ctx context.Context) { a.prober.run(ctx) }

// Status returns this node's view of its cell's archive, or the zero value if the policy has no target, or is paused.
func (a *Archiver) Status() admin.BackupStatus {
	leads, v := a.terms.Load() > 0, a.cfg.view()
	if v.progress == nil {
		return admin.BackupStatus{}
	}
	chain := admin.ChainStatus{
		Cell:  v.chain.Cell,
		Name:  v.chain.String(),
		Index: v.progress.GetIndex(),
		Time:  archive.TimeOf(v.progress.GetUnixUs()),
	}
	status := admin.BackupStatus{
		Target: v.policy.GetTarget(), EveryUS: int64(v.policy.GetIntervalUs()), Encrypted: len(v.policy.GetKeys()) > 0,
		Continuous: true, RetainUS: int64(v.policy.GetRetainUs()), Last: chain.Time, Gaps: v.progress.GetGaps(),
		Failures: a.segments.failures.Load() + a.bases.failures.Load(),
	}
	if status.Gaps > 0 {
		status.LastGap = archive.TimeOf(v.progress.GetGapUnixUs())
	}
	if since := v.progress.GetUnprotectedUnixUs(); since != 0 {
		status.AwaitsBase, status.Last = true, status.LastGap
		chain.UnarchivedUS = max(v.nowUS-since, 1)
	} else if leads {
		chain.UnarchivedUS = a.backlog.age(v).Microseconds()
	}
	status.UnarchivedUS = chain.UnarchivedUS
	if leads {
		status.Chains = []admin.ChainStatus{chain}
	}
	status.Error = a.segments.problem(v.policy)
	if status.Error == "" {
		status.Error = a.bases.problem(v.policy)
	}
	if why := a.prober.to.problem(v.policy); why != "" {
		status.Unreachable = []admin.TargetProblem{{Node: a.cfg.Name, Error: why}}
	}
	return status
}
