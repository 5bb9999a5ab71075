package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/lab/workload"
)

// Options configure Run.
type Options struct {
	Sessions       int           // number of sessions
	Duration       time.Duration // minimum duration of the load, at most DurationMax
	Kill           bool          // kill nodes with SIGKILL, and suspend nodes with SIGSTOP
	RollingRestart bool          // restart all nodes, one at a time
	Seed           uint64        // seed of all random choices; 0 selects a random seed
	Keep           bool          // keep the nodes' data and logs, and the ledger
	HTTPAddr       string        // if set, a status page is served at this address
	LedgerFile     string        // if set, the clients' history is written to this file
	Binary         string        // program that runs the nodes; by default this program
	LogLevel       string        // log level of the nodes
	// MinAcked and MinPivots are the numbers of acknowledged operations and of pivots below which
	// the result is not OK.
	MinAcked, MinPivots int
	// Progress receives progress lines, unless it is nil. ProgressBar adds a bar, for terminals.
	Progress    io.Writer
	ProgressBar bool
}

const (
	// demoMax bounds a whole demo, whatever happens to the cluster.
	demoMax = 110 * time.Second
	// judgeMax is kept of it for the final reads and the verdict.
	judgeMax = 30 * time.Second
	// DurationMax is the upper limit of Options.Duration.
	DurationMax = demoMax - judgeMax
)

// Result is the demo's verdict.
type Result struct {
	OK           bool            `json:"ok"`
	Acked        int             `json:"acked"`
	Lost         int             `json:"lost"`
	Duplicated   int             `json:"duplicated"`
	DoubleOwned  int             `json:"double_owned"`
	StaleReads   int             `json:"stale_reads"`
	Pivots       int             `json:"pivots"`
	Failovers    int             `json:"failovers"`
	PivotPauseUS admin.Quantiles `json:"pivot_pause_us"`
	FailoverUS   admin.Quantiles `json:"failover_us"`

	Sessions       int `json:"sessions"`
	Unacked        int `json:"unacked"`
	Refused        int `json:"refused"`
	Contradictions int `json:"contradictions"`
	Retried        int `json:"retried"` // acknowledged only after a second attempt
	AbortedMoves   int `json:"aborted_moves"`
	// AbortedWhy counts the aborted migrations that the cluster remembers by reason.
	AbortedWhy   map[string]int `json:"aborted_why"`
	Drains       int            `json:"drains"`
	Kills        int            `json:"kills"`
	Stalls       int            `json:"stalls"`        // SIGSTOP past failover, then SIGCONT
	LeaderPauses int            `json:"leader_pauses"` // SIGSTOP of the leader, shorter than failover
	Rolled       int            `json:"rolled"`        // nodes restarted in an orderly way
	FinalReads   int            `json:"final_reads"`
	Verify       admin.Verdict  `json:"verify"`
	Seed         uint64         `json:"seed"`
	DurationUS   int64          `json:"duration_us"`
	Violations   []string       `json:"violations"`
	Dir          string         `json:"dir,omitempty"` // with --keep
}

// demo runs one demo.
type demo struct {
	Options
	cluster *localcluster.Cluster
	ledger  *checker.Ledger
	load    *workload.Load
	show    *progress
	rng     *rand.Rand

	mover    *mover
	recorder *recorder
	outages  []checker.Outage
	drains   int
	kills    int
	stalls   int
	pauses   int
	rolled   int
	// faults are phases that did not go as they must.
	faults []string
	// time ends with the time for faults. What that interrupts is no fault, and what it
	// left out is not demanded: the machine was too slow for all of it.
	time context.Context
}

// Run starts three nodes, puts load on them while it injects faults, and compares the clients'
// history with the nodes' records. A violation is reported in the result, not as an error.
func Run(ctx context.Context, o Options) (Result, error) {
	begun := time.Now()
	if o.Seed == 0 {
		o.Seed = rand.Uint64N(1<<32) + 1
	}
	ctx, cancel := context.WithTimeout(ctx, demoMax)
	defer cancel()
	f, err := localcluster.New(o.Binary, "", 0)
	if err != nil {
		return Result{}, LocalError{err}
	}
	if o.Keep {
		f.KeepDir()
	}
	f.SetLogLevel(o.LogLevel)
	defer f.Close()
	view, err := f.ServePage(o.HTTPAddr, false)
	if err != nil {
		return Result{}, LocalError{err}
	}
	defer view.Close()
	d := &demo{
		Options: o, cluster: f, ledger: checker.NewLedger(),
		rng: rand.New(rand.NewPCG(o.Seed, 0)),
	}
	d.load = workload.NewLoad(d.ledger)
	defer d.load.Close()
	d.show = newProgress(o.Progress, o.ProgressBar, d.ledger)
	defer d.show.close()

	d.show.line("start", "three nodes in %s, open to all clients of this machine, seed %d", f.Dir, o.Seed)
	if err := f.Run(ctx); err != nil {
		return Result{}, d.interrupted(ctx, LocalError{err})
	}
	if err := d.load.Open(ctx, f, o.Sessions); err != nil {
		return Result{}, d.interrupted(ctx, LocalError{err})
	}
	d.show.line("load", "%d sessions over %d clients, on every node", o.Sessions, len(d.load.Clients))
	out := d.driveAndJudge(ctx)
	if ctx.Err() != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return Result{}, d.interrupted(ctx, nil)
	}
	out.DurationUS = time.Since(begun).Microseconds()
	if o.Keep {
		out.Dir = f.Dir
	}
	return out, d.saveLedger()
}

// interrupted turns an error that Ctrl-C caused into that.
func (d *demo) interrupted(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return LocalError{errors.New("interrupted before there was a verdict; everything was cleaned up")}
	}
	return err
}

// driveAndJudge is the demo proper: load and faults, then the verdict.
func (d *demo) driveAndJudge(ctx context.Context) Result {
	d.load.Run(d.Seed)
	d.mover = newMover(d.cluster, d.load, d.Seed)
	d.recorder = newRecorder(d.cluster)
	drive, cancel := context.WithTimeout(ctx, DurationMax-d.show.since())
	d.time = drive
	d.drive(drive)
	short := d.timeIsUp()
	d.time = nil
	cancel()
	if short {
		d.show.line("time", "the machine is slow: %s were not enough for everything", DurationMax)
	}
	d.mover.close()
	d.recorder.close()
	if errors.Is(ctx.Err(), context.Canceled) {
		return Result{} // Ctrl-C: no verdict is needed
	}
	limit := settleMax
	if len(d.faults) > 0 {
		limit = settleFailed
	}
	if !d.load.Stop(limit) {
		d.fault("calls were still unanswered %s after the load had ended", limit)
	}
	d.show.line("settle", "all calls answered: %d acknowledged", d.ledger.AckedOps())
	return d.judge(ctx, short)
}

// timeIsUp reports whether the phases were interrupted.
func (d *demo) timeIsUp() bool {
	return d.time != nil && errors.Is(d.time.Err(), context.DeadlineExceeded)
}

// fault notes that something did not go as it must. The demo goes on: the
// verdict is the more telling for it.
func (d *demo) fault(format string, args ...any) {
	if d.timeIsUp() {
		return
	}
	msg := fmt.Sprintf(format, args...)
	d.faults = append(d.faults, msg)
	d.show.line("FAULT", "%s", msg)
}

// saveLedger writes the ledger to the file that the options name, or with Keep to the cluster's
// directory.
func (d *demo) saveLedger() error {
	path := d.LedgerFile
	if d.Keep && path == "" {
		path = filepath.Join(d.cluster.Dir, "ledger.jsonl")
	}
	if path == "" {
		return nil
	}
	if err := d.ledger.Save(path); err != nil {
		return LocalError{fmt.Errorf("writing the ledger: %w", err)}
	}
	return nil
}
