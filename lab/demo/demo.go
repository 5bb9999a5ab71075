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
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
)

// Options configure Run.
type Options struct {
	Sessions       int           // number of sessions
	Duration       time.Duration // minimum duration of the load, at most DurationMax
	Kill           bool          // cut a node off, kill nodes with SIGKILL, and suspend nodes with SIGSTOP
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
	// demoTimeout limits a whole demo, whatever happens to the cluster.
	demoTimeout = 110 * time.Second
	// checkReserve is the part of demoTimeout that is reserved for the final reads and checks.
	checkReserve = 30 * time.Second
	// DurationMax is the upper limit of Options.Duration.
	DurationMax = demoTimeout - checkReserve
)

// Result is the result of Run.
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
	Stream       StreamResult    `json:"stream"`

	Sessions       int `json:"sessions"`
	Unacked        int `json:"unacked"`
	Refused        int `json:"refused"`
	Contradictions int `json:"contradictions"`
	Retried        int `json:"retried"` // operations that were acknowledged only after a retry
	AbortedMoves   int `json:"aborted_moves"`
	// AbortedWhy counts the aborted migrations in the cluster's history, by reason.
	AbortedWhy   map[string]int `json:"aborted_why"`
	Drains       int            `json:"drains"`
	Partitions   int            `json:"partitions"`
	Kills        int            `json:"kills"`
	Stalls       int            `json:"stalls"`        // nodes that were suspended until their sessions had failed over
	LeaderPauses int            `json:"leader_pauses"` // leaders that were suspended only until another was elected
	Rolled       int            `json:"rolled"`        // nodes that were restarted gracefully
	FinalReads   int            `json:"final_reads"`
	Verify       admin.Verdict  `json:"verify"`
	Seed         uint64         `json:"seed"`
	DurationUS   int64          `json:"duration_us"`
	Violations   []string       `json:"violations"`
	Dir          string         `json:"dir,omitempty"` // directory with the nodes' data and logs, with Options.Keep
}

// demo holds the state of one call of Run.
type demo struct {
	Options
	cluster  *localcluster.Cluster
	ledger   *checker.Ledger
	load     *workload.Load
	progress *progress
	rng      *rand.Rand

	conversation *Conversation
	stream       StreamResult // set when the conversation has ended

	mover        *mover
	recorder     *recorder
	outages      []checker.Outage
	drains       int
	partitions   int
	kills        int
	killedLeader bool // the node that was killed last was the leader
	stalls       int
	pauses       int
	rolled       int
	// failures describes each step of the demo that went wrong.
	failures []string
	// phaseCtx ends when the time for injecting faults is over; it is nil outside of that time.
	// Errors after it has ended are not failures, because they only show that the machine is slow.
	phaseCtx context.Context
}

// Run starts three nodes, puts load and a stream on them while it injects faults, and compares the clients'
// history with the nodes' records. A violation is reported in the result, not as an error.
func Run(ctx context.Context, o Options) (Result, error) {
	begun := time.Now()
	if o.Seed == 0 {
		o.Seed = rand.Uint64N(1<<32) + 1
	}
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()
	f, err := newCluster(o.Binary)
	if err != nil {
		return Result{}, LocalError{err}
	}
	if o.Keep {
		f.KeepDir()
	}
	f.SetLogLevel(o.LogLevel)
	f.AddFlags("--app", "demo")
	f.KeepPlacement()
	defer f.Close()
	view, err := f.ServePage(o.HTTPAddr, nil)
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
	d.progress = newProgress(o.Progress, o.ProgressBar, d.ledger)
	defer d.progress.close()

	d.progress.PrintLine("start", "three nodes in %s, open to all clients of this machine, seed %d", f.Dir, o.Seed)
	if err := f.Run(ctx); err != nil {
		return Result{}, d.explainInterrupt(ctx, LocalError{err})
	}
	if err := d.load.Open(ctx, f, o.Sessions); err != nil {
		return Result{}, d.explainInterrupt(ctx, LocalError{err})
	}
	d.progress.PrintLine("load", "%d sessions over %d clients, on every node", o.Sessions, len(d.load.Clients))
	if err := d.openStream(ctx); err != nil {
		return Result{}, d.explainInterrupt(ctx, LocalError{err})
	}
	out := d.runAndCheck(ctx)
	if ctx.Err() != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return Result{}, d.explainInterrupt(ctx, nil)
	}
	out.DurationUS = time.Since(begun).Microseconds()
	if o.Keep {
		out.Dir = f.Dir
	}
	return out, d.saveLedger()
}

// newCluster prepares three nodes, behind proxies if this system can partition them.
func newCluster(program string) (*localcluster.Cluster, error) {
	if localcluster.CanPartition {
		return localcluster.NewWithProxies(program, 0)
	}
	return localcluster.New(program, "", 0)
}

// explainInterrupt returns an error that reports the interruption if ctx was canceled, and err
// otherwise.
func (d *demo) explainInterrupt(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return LocalError{errors.New("interrupted before the final checks; everything was cleaned up")}
	}
	return err
}

// runAndCheck runs the load and injects the faults, and then checks the outcome.
func (d *demo) runAndCheck(ctx context.Context) Result {
	d.load.Run(d.Seed)
	d.mover = newMover(d.cluster, d.load, d.Seed)
	d.recorder = newRecorder(d.cluster)
	drive, cancel := context.WithTimeout(ctx, DurationMax-d.progress.elapsed())
	d.phaseCtx = drive
	d.runPhases(drive)
	short := d.timeIsUp()
	d.phaseCtx = nil
	cancel()
	if short {
		d.progress.PrintLine("time", "the machine is slow: %s were not enough for everything", DurationMax)
	}
	d.mover.close()
	d.recorder.close()
	if errors.Is(ctx.Err(), context.Canceled) {
		return Result{} // interrupted: Run discards the result
	}
	limit := settleTimeout
	if len(d.failures) > 0 {
		limit = settleTimeoutFailed
	}
	if !d.load.Stop(limit) {
		d.recordFailure("calls were still pending %s after the load had ended", limit)
	}
	d.closeStream(ctx, limit)
	d.progress.PrintLine("settle", "all calls completed: %d acknowledged", d.ledger.AckedOps())
	return d.checkOutcome(ctx, short)
}

// timeIsUp reports whether the time for injecting faults ran out during the phases.
func (d *demo) timeIsUp() bool {
	return d.phaseCtx != nil && errors.Is(d.phaseCtx.Err(), context.DeadlineExceeded)
}

// recordFailure records and prints that a step of the demo went wrong, unless the time for the
// phases is up. The demo continues, so that the final checks can add details.
func (d *demo) recordFailure(format string, args ...any) {
	if d.timeIsUp() {
		return
	}
	msg := fmt.Sprintf(format, args...)
	d.failures = append(d.failures, msg)
	d.progress.PrintLine("FAULT", "%s", msg)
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
