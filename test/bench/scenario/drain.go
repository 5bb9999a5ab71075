package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	// drainPoll is how often the drain's progress and the cluster's status are polled.
	drainPoll = 20 * time.Millisecond
	// drainCallTimeout limits one call of the load. It is long because every call must succeed,
	// even across elections.
	drainCallTimeout = 2 * time.Minute
	killsMax         = 10
)

// chooseDrainNode checks that the node of --node exists. Without that flag it selects an active
// node other than the leader.
func (o *options) chooseDrainNode(ctx context.Context) error {
	st, err := o.remote.FetchStatus(ctx)
	if err != nil {
		return err
	}
	for _, n := range st.Nodes {
		if o.node == "" && n.Name != st.Leader && n.State == "active" {
			o.node = n.Name
		}
		if o.node == n.Name || o.node == n.ID {
			return nil
		}
	}
	if o.node != "" {
		return &exitError{exitUsage, fmt.Errorf("unknown node %q", o.node)}
	}
	return errors.New("only the leader is active: a drain needs two nodes")
}

// drainBenchJSON is the result of the drain scenario. PauseUS is how long clients went unserved
// during each planned move, as the clients measured it. JobPauseUS is the same pause as the nodes
// measured it.
type drainBenchJSON struct {
	Op         string `json:"op"`
	Node       string `json:"node"`
	Sessions   int    `json:"sessions"`
	Conns      int    `json:"conns"`
	ValueBytes int    `json:"value_bytes"`
	MaxPauseUS int64  `json:"max_pause_us"`
	Moved      int    `json:"moved"`
	Failed     int    `json:"failed"`
	Remaining  int    `json:"remaining"`
	Lost       int    `json:"lost"`
	Duplicated int    `json:"duplicated"`
	// Refused is the number of calls that returned an error.
	Refused     int             `json:"refused"`
	PauseUS     admin.Quantiles `json:"pause_us"`
	Moves       int             `json:"moves"` // planned moves that clients saw
	JobPauseUS  admin.Quantiles `json:"job_pause_us"`
	CallUS      admin.Quantiles `json:"call_us"` // latency of the calls during the drain
	Calls       int             `json:"calls"`
	CrossedUS   admin.Quantiles `json:"crossed_us"` // latency of the calls that were in flight during their session's move
	Crossed     int             `json:"crossed"`
	Failovers   int             `json:"failovers"` // unplanned changes of owner that clients saw
	LeaderKills int             `json:"leader_kills"`
	SessionsPS  float64         `json:"sessions_per_s"`
	TookUS      int64           `json:"took_us"`
	State       string          `json:"state"`
	Violations  []string        `json:"violations,omitempty"`
}

// drainBench holds the state of one drain under load.
type drainBench struct {
	*options
	sessions []*baton.Session
	ledger   *checker.Ledger
	value    []byte
	cluster  *localcluster.Cluster // nil without --self
	begun    int64                 // start of the measurement, on the ledger's clock
	kills    int
	moved    atomic.Int64 // sessions moved so far

	mu    sync.Mutex
	moves map[string]int64 // time of each session's planned move, on the ledger's clock
}

// benchDrain drains a node with attached sessions under load, and compares the responses that the
// clients got with the final state.
func benchDrain(ctx context.Context, o *options) error {
	d := &drainBench{options: o, ledger: checker.NewLedger(), value: o.makeValue(), moves: map[string]int64{}}
	if o.self {
		var err error
		if d.cluster, err = o.startCluster(ctx, "local"); err != nil {
			return err
		}
		defer d.cluster.Close()
	}
	if err := o.chooseDrainNode(ctx); err != nil {
		return err
	}
	o.logf("opening %d sessions", o.sessionCount)
	pool, err := demo.OpenPool(ctx, o.remote, demo.PoolOptions{Sessions: o.sessionCount, Conns: o.conns, Node: o.node, Ledger: d.ledger})
	if err != nil {
		return err
	}
	defer pool.Close()
	d.sessions = pool.Sessions
	if err := d.prepareSessions(ctx); err != nil {
		return err
	}
	var report admin.DrainReport
	if _, err := d.load().Run(ctx, func(ctx context.Context) (err error) {
		report, err = d.runDrain(ctx)
		return err
	}); err != nil {
		return err
	}
	out, err := d.checkOutcome(ctx, report)
	if err != nil {
		return err
	}
	o.print(out, func(w io.Writer) { printDrainBench(w, out) })
	switch {
	case out.Lost > 0 || out.Duplicated > 0 || out.Refused > 0:
		return &exitError{exitViolation, fmt.Errorf("%d lost, %d duplicated, %d calls refused", out.Lost, out.Duplicated, out.Refused)}
	case out.State != "done" || out.Failed > 0:
		return fmt.Errorf("the drain is %s, %d moves failed", out.State, out.Failed)
	case out.LeaderKills < o.killLeader:
		return fmt.Errorf("the drain ended after %d of %d kills; slow it down with --rate", out.LeaderKills, o.killLeader)
	}
	return nil
}

// prepareSessions writes a value to each session, increments its counter once, and starts recording
// its moves.
func (d *drainBench) prepareSessions(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4 * workload.OpenersMax)
	for i, s := range d.sessions {
		s.OnMove(func(m baton.Move) {
			d.ledger.AddMove(checker.NewObservedMove(s.ID(), m))
			if m.Planned {
				d.mu.Lock()
				d.moves[s.ID()] = d.ledger.Now()
				d.mu.Unlock()
			}
		})
		g.Go(func() error {
			if err := d.moveToDrainNode(ctx, s); err != nil {
				return err
			}
			if err := d.incrementCounter(ctx, i); err != nil {
				return err
			}
			return d.ledger.RunAndRecord(s.ID(), checker.KindPut, func() (int64, baton.Reply, error) {
				r, err := s.Put(ctx, checker.KeyRegister, append(checker.EncodeVersion(1, 0), d.value...))
				return 1, r, err
			})
		})
	}
	err := g.Wait()
	d.begun = d.ledger.Now()
	return err
}

// moveToDrainNode moves a session to the node that will be drained, unless it is there. The session
// was opened on that node, but may have failed over on a busy machine.
func (d *drainBench) moveToDrainNode(ctx context.Context, s *baton.Session) error {
	if s.Owner().Name == d.node {
		return nil
	}
	return d.remote.CallAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		_, err := a.Migrate(ctx, admin.MigrateRequest{Session: s.ID(), To: d.node, By: "bench"})
		return err
	})
}

func (d *drainBench) incrementCounter(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, drainCallTimeout)
	defer cancel()
	s := d.sessions[i]
	return d.ledger.RunAndRecord(s.ID(), checker.KindIncr, func() (int64, baton.Reply, error) { return s.Incr(ctx, checker.KeyCounter, 1) })
}

// load calls the sessions in turn at the rate of --target, with at most one call in flight per session.
func (d *drainBench) load() harness.Load {
	if d.target == 0 {
		return harness.Load{}
	}
	return harness.Load{Clients: len(d.sessions), Rate: d.target, Do: func(ctx context.Context, i int) error {
		_ = d.incrementCounter(ctx, i) // the ledger records the outcome
		return nil
	}}
}

// runDrain runs the drain to its end, and meanwhile kills leaders if --kill-leader is set.
func (d *drainBench) runDrain(ctx context.Context) (admin.DrainReport, error) {
	a, err := d.remote.DialAdmin(ctx)
	if err != nil {
		return admin.DrainReport{}, err
	}
	defer a.Close()
	d.logf("draining %s", d.node)
	job, err := a.StartDrain(ctx, d.node, admin.DrainOptions{
		PaceOptions: admin.PaceOptions{MaxPause: d.maxPause, Rate: d.rate}, By: "bench",
	})
	if err != nil {
		return admin.DrainReport{}, err
	}
	killing, stop := context.WithCancel(ctx)
	defer stop()
	killed := make(chan error, 1)
	go func() { killed <- d.killLeaders(killing, job.Job) }()
	report, err := a.FollowJob(ctx, job.Job, func(r admin.DrainReport) { d.moved.Store(int64(r.Moved)) })
	stop()
	if report.State == "failed" || report.State == "cancelled" {
		err = nil // the report shows the failure
	}
	return report, errors.Join(err, <-killed)
}

// killLeaders kills and restarts the leader at evenly spaced points of the drain, and waits for a
// healthy cluster after each kill. It never kills the node that is being drained, because the
// failover would leave the drain nothing to move.
func (d *drainBench) killLeaders(ctx context.Context, job uint64) error {
	for d.kills < d.killLeader && d.awaitMoved(ctx, d.movesBeforeKill(d.kills+1)) {
		n := d.waitForLeader(ctx)
		if n == nil {
			return nil
		}
		d.logf("kill -9 %s, the leader, after %d moves", n.Name, d.moved.Load())
		d.cluster.SetUnreachable(n.Name, true)
		n.Process.Kill()
		d.kills++
		if err := d.cluster.StartNode(n); err != nil {
			return err
		}
		d.cluster.SetUnreachable(n.Name, false)
		if err := d.waitHealthy(ctx, job); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// movesBeforeKill returns how many sessions must have moved before the nth kill.
func (d *drainBench) movesBeforeKill(n int) int64 {
	return int64(d.sessionCount) * int64(n) / int64(d.killLeader+1)
}

// awaitMoved waits until n sessions have moved. It returns false if ctx ends first.
func (d *drainBench) awaitMoved(ctx context.Context, n int64) bool {
	for d.moved.Load() < n {
		if !workload.Sleep(ctx, drainPoll) {
			return false
		}
	}
	return true
}

// waitHealthy waits until the cluster is healthy. If the drain reaches the point of the next kill
// first, the drain is paused for the rest of the wait.
func (d *drainBench) waitHealthy(ctx context.Context, job uint64) error {
	healthy, stopWaiting := context.WithCancel(ctx)
	defer stopWaiting()
	held := make(chan bool, 1)
	go func() {
		next := d.kills < d.killLeader && d.awaitMoved(healthy, d.movesBeforeKill(d.kills+1))
		held <- next && d.updateJob(ctx, job, "pause")
	}()
	err := d.cluster.WaitHealthy(ctx, localcluster.FormTimeout)
	stopWaiting()
	if <-held {
		d.updateJob(ctx, job, "resume")
	}
	return err
}

// updateJob pauses or resumes the job, and retries until a leader responds. It reports whether the
// update succeeded.
func (d *drainBench) updateJob(ctx context.Context, job uint64, action string) bool {
	for {
		err := d.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			_, err := a.UpdateJob(ctx, admin.JobUpdate{Job: job, Action: action, By: "bench"})
			return err
		})
		if err == nil || workload.IsPermanent(err) || !workload.Sleep(ctx, drainPoll) {
			return err == nil
		}
	}
}

// waitForLeader returns the leader. If the node being drained leads, it first transfers the
// leadership away. It returns nil if ctx ends.
func (d *drainBench) waitForLeader(ctx context.Context) *localcluster.Node {
	for workload.Sleep(ctx, drainPoll) {
		st, err := d.cluster.Status(ctx)
		switch {
		case err != nil || st.Leader == "":
		case st.Leader != d.node:
			return d.cluster.Node(st.Leader)
		default:
			_ = d.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return a.TransferLeader(ctx) })
		}
	}
	return nil
}

// checkOutcome reads every session once more, checks the history against these reads, and runs the
// cluster's own verification.
func (d *drainBench) checkOutcome(ctx context.Context, r admin.DrainReport) (drainBenchJSON, error) {
	h := d.ledger.History()
	h.Finals = make([]checker.Final, len(d.sessions))
	var g errgroup.Group
	g.SetLimit(4 * workload.OpenersMax)
	for i, s := range d.sessions {
		g.Go(func() error {
			f := checker.Final{Session: s.ID(), Through: s.Owner().Name}
			var err error
			if f.Counter, _, err = checker.ReadVersion(ctx, s, checker.KeyCounter); err == nil {
				f.Version, _, err = checker.ReadVersion(ctx, s, checker.KeyRegister)
			}
			if err != nil {
				f.Err = err.Error()
			}
			h.Finals[i] = f
			return nil
		})
	}
	_ = g.Wait()
	found := checker.CheckHistory(&h)
	for _, f := range h.Finals {
		if f.Err != "" {
			found.AddViolations(&found.Lost, 1, "session %s cannot be read: %s", f.Session, f.Err)
		}
	}
	var v admin.Verdict
	if err := d.remote.CallAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		v, err = a.Verify(ctx)
		return err
	}); err != nil {
		return drainBenchJSON{}, err
	}
	return d.buildResult(&h, r, found, v), nil
}

func (d *drainBench) buildResult(h *checker.History, r admin.DrainReport, found checker.Findings, v admin.Verdict) drainBenchJSON {
	out := drainBenchJSON{
		Op: d.op, Node: d.node, Sessions: len(d.sessions), Conns: d.conns, ValueBytes: d.valueBytes,
		MaxPauseUS: d.maxPause.Microseconds(), Moved: r.Moved, Failed: r.Failed, Remaining: r.Remaining, State: r.State,
		Lost: r.Lost + found.Lost, Duplicated: r.Duplicated + found.Duplicated + v.DoubleOwned + v.Overlaps, Refused: found.Refused,
		JobPauseUS: r.PauseUS, LeaderKills: d.kills, TookUS: r.TookUS,
		Violations: append(found.Violations, v.Violations...),
	}
	if r.TookUS > 0 {
		out.SessionsPS = float64(r.Moved) / (float64(r.TookUS) / 1e6)
	}
	var pauses, calls, crossed []int64
	for _, m := range h.Moves {
		if m.Planned {
			pauses = append(pauses, m.PauseUS)
		} else {
			out.Failovers++
		}
	}
	for _, o := range h.Ops {
		if o.StartUS >= d.begun && o.Kind == checker.KindIncr {
			calls = append(calls, o.EndUS-o.StartUS)
			if at := d.moves[o.Session]; o.StartUS <= at && at <= o.EndUS {
				crossed = append(crossed, o.EndUS-o.StartUS)
			}
		}
	}
	out.Moves, out.PauseUS = len(pauses), harness.HistogramOf(pauses).Quantiles()
	out.Calls, out.CallUS = len(calls), harness.HistogramOf(calls).Quantiles()
	out.Crossed, out.CrossedUS = len(crossed), harness.HistogramOf(crossed).Quantiles()
	return out
}

func printDrainBench(w io.Writer, out drainBenchJSON) {
	fmt.Fprintf(
		w,
		"%s drained: %s, %d of %d sessions on %d connections moved in %s, %.0f/s; failed %d, lost %d, duplicated %d, %d leaders killed\n",
		out.Node,
		out.State,
		out.Moved,
		out.Sessions,
		out.Conns,
		demo.FormatMicros(out.TookUS),
		out.SessionsPS,
		out.Failed,
		out.Lost,
		out.Duplicated,
		out.LeaderKills,
	)
	line := func(name string, q admin.Quantiles, n int) {
		fmt.Fprintf(
			w,
			"  %-16s p50 %s, p99 %s, max %s, of %d\n",
			name,
			demo.FormatMicros(q.P50),
			demo.FormatMicros(q.P99),
			demo.FormatMicros(q.Max),
			n,
		)
	}
	line("clients' pauses", out.PauseUS, out.Moves)
	line("nodes' pauses", out.JobPauseUS, out.Moved)
	line("calls meanwhile", out.CallUS, out.Calls)
	line("calls across one", out.CrossedUS, out.Crossed)
	for _, v := range out.Violations {
		fmt.Fprintf(w, "  %s\n", v)
	}
}
