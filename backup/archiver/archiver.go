// Package archiver writes a cell's continuous backup, as the replicated policy says. The leader ships the applied log in
// segments, writes bases and deletes expired files. Every node checks that it could do the same. The package is not a
// stable API.
//
// It decides no rule of the chain: package archive and store/backup_archive.go do. See backup/archive/DESIGN.md.
package archiver

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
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
	View(func(*state.Reader))
	HashAt(index uint64) (hash, at uint64, ok bool)
}

// Voters gives the leader access to the other voters of its cell.
type Voters interface {
	// Others returns their ids.
	Others() []string
	// Probe calls ProbeNow on a voter, and gives up after a little more than ProbeTimeout.
	Probe(ctx context.Context, id string) error
	TransferLeadershipTo(ctx context.Context, id string) error
}

// Config holds the dependencies of an Archiver. All fields are required.
type Config struct {
	Name   string // of this node
	Log    Log
	State  State
	Voters Voters
	// DataDir is asked once whether it is a copy.
	DataDir DataDir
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
	former  *formerChains
	cfg     *Config
	backlog *backlog
	guard   *historyGuard
	prober  *prober
	monitor *monitor
	// Segments and bases have their own connections, so that a long base delays no segment.
	segments, bases *connection
	terms           atomic.Int32 // the calls of Lead in progress
}

// New returns an Archiver. If the data directory is a copy, the node must have caught up with its log. New starts no
// goroutine: see Lead and Probe.
func New(cfg Config) *Archiver {
	guard := newHistoryGuard(&cfg)
	a := &Archiver{
		cfg:     &cfg,
		guard:   guard,
		former:  &formerChains{cfg: &cfg},
		backlog: &backlog{log: cfg.Log},
		prober:  &prober{cfg: &cfg, guard: guard, to: newConnection(&cfg, "this node could not write backups if it were the leader")},
		segments: newConnection(
			&cfg,
			"the log is not being backed up",
		),
		bases: newConnection(&cfg, "a base of the backup was not written, or old files were not deleted"),
	}
	a.monitor = &monitor{cfg: &cfg, problem: a.problem, probe: a.ProbeNow}
	return a
}

// Lead writes the archive until term ends. A target that hangs does not delay its return.
func (a *Archiver) Lead(term context.Context) {
	a.terms.Add(1)
	defer a.terms.Add(-1)
	var tasks sync.WaitGroup
	tasks.Go(func() { (&shipper{cfg: a.cfg, to: a.segments, backlog: a.backlog, guard: a.guard}).run(term) })
	tasks.Go(func() { newKeeper(a.cfg, a.bases, a.guard, a.former).run(term) })
	tasks.Go(func() { a.monitor.run(term) })
	tasks.Wait()
	a.segments.clearProblem()
	a.bases.clearProblem()
}

// Probe checks from time to time that this node can write to the target, until ctx ends.
func (a *Archiver) Probe(ctx context.Context) { a.prober.run(ctx) }

// ProbeNow checks once that this node can write to the target. It gives up after ProbeTimeout.
func (a *Archiver) ProbeNow(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()
	return a.prober.probeOnce(ctx, a.cfg.view())
}

// problem returns why the leader's last upload or inspection under a policy has failed, or "".
func (a *Archiver) problem(p *wire.BackupPolicy) string {
	return cmp.Or(a.segments.problem(p), a.bases.problem(p))
}

// Status returns this node's view of its cell's archive, or the zero value if the policy has no target, or is paused.
func (a *Archiver) Status() admin.BackupStatus {
	leads, v := a.terms.Load() > 0, a.cfg.view()
	if v.progress == nil {
		return admin.BackupStatus{}
	}
	chain := admin.ChainStatus{
		Cell:      v.chain.Cell,
		Name:      v.chain.String(),
		Index:     v.progress.GetIndex(),
		BaseIndex: v.progress.GetBaseIndex(),
		Time:      archive.TimeOf(v.progress.GetUnixUs()),
	}
	status := admin.BackupStatus{
		Target: v.policy.GetTarget(), EveryUS: int64(v.policy.GetIntervalUs()), Encrypted: len(v.policy.GetKeys()) > 0,
		Continuous: true, RetainUS: int64(v.policy.GetRetainUs()), Last: chain.Time, Gaps: v.progress.GetGaps(),
		Failures: a.segments.failures.Load() + a.bases.failures.Load(),
	}
	if v.progress.GetGapUnixUs() != 0 {
		status.LastGap = archive.TimeOf(v.progress.GetGapUnixUs())
	}
	if since := v.progress.GetUnprotectedUnixUs(); since != 0 {
		status.AwaitsBase = true
		status.Last = time.Time{}
		if status.Gaps > 0 {
			status.Last = archive.TimeOf(since)
		}
		chain.UnarchivedUS = max(v.nowUS-since, 1)
	} else if leads {
		chain.UnarchivedUS = a.backlog.age(v).Microseconds()
	}
	status.UnarchivedUS = chain.UnarchivedUS
	if leads {
		status.Chains, status.Former = []admin.ChainStatus{chain}, a.former.lastFound(v.policy)
	}
	status.Error = a.problem(v.policy)
	if err := a.guard.halted(v); err != nil && (leads || v.progress.GetForeign() != nil) {
		status.Halted, status.Error = true, err.Error()
	}
	if a.guard.mayBeCopy(v) {
		status.Copies = []string{a.cfg.Name}
	}
	status.FailingUS = a.monitor.failingFor().Microseconds()
	describeManifest(&status, v)
	if why := a.prober.to.problem(v.policy); why != "" {
		status.Unreachable = []admin.TargetProblem{{Node: a.cfg.Name, Error: why}}
	}
	return status
}

// describeManifest adds what the manifest of v says to a status.
func describeManifest(status *admin.BackupStatus, v view) {
	status.Bytes = v.manifest.GetBytes()
	status.ClockStepUS = v.clockStepUS
	if spans := archive.Restorable(v.manifest); len(spans) > 0 && (!status.AwaitsBase || !spans[0].From.After(status.Last)) {
		status.First = spans[0].From
	}
	for _, loss := range v.manifest.GetLosses() {
		span := archive.SpanOf(loss)
		status.Losses = append(status.Losses, admin.BackupLoss{Cell: v.chain.Cell, From: span.From, To: span.To})
	}
}
