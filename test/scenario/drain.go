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
	"github.com/baton-cluster/baton/internal/demo"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/lab/workload"
)

const (
	// drainPoll is how often the killer looks how far the drain has come.
	drainPoll = 20 * time.Millisecond
	// drainAnswered bounds a call of the load: however long an election takes, each
	// is to succeed in the end.
	drainAnswered = 2 * time.Minute
	killsMax      = 10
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

// drainBenchJSON is the result of `scenario drain`. PauseUS is what clients
// measured at each planned move: for how long they were not served. JobPauseUS
// is the same as the nodes saw it.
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
	// Refused calls ended in an error.
	Refused     int             `json:"refused"`
	PauseUS     admin.Quantiles `json:"pause_us"`
	Moves       int             `json:"moves"` // that clients saw, planned
	JobPauseUS  admin.Quantiles `json:"job_pause_us"`
	CallUS      admin.Quantiles `json:"call_us"` // latency of the calls made meanwhile
	Calls       int             `json:"calls"`
	CrossedUS   admin.Quantiles `json:"crossed_us"` // of these, the calls that a planned move came across
	Crossed     int             `json:"crossed"`
	Failovers   int             `json:"failovers"` // changes of owner that clients saw, unplanned
	LeaderKills int             `json:"leader_kills"`
	SessionsPS  float64         `json:"sessions_per_s"`
	TookUS      int64           `json:"took_us"`
	State       string          `json:"state"`
	Violations  []string        `json:"violations,omitempty"`
}

// drainBench is one drain under load.
type drainBench struct {
	*options
	sessions []*baton.Session
	ledger   *checker.Ledger
	value    []byte
	cluster  *localcluster.Cluster // nil: a cluster that others run
	begun    int64                 // in the ledger's time
	kills    int
	moved    atomic.Int64 // sessions moved so far

	mu    sync.Mutex
	moves map[string]int64 // session → when its client saw it move as planned, in the ledger's time
}

// benchDrain drains a node with attached sessions under load, and compares the
// replies that clients got with the state in the end.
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
	if err := d.prepare(ctx); err != nil {
		return err
	}
	stop := d.load(ctx)
	report, err := d.run(ctx)
	stop()
	if err != nil {
		return err
	}
	out, err := d.judge(ctx, report)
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
		return fmt.Errorf("the drain was over after %d of %d kills; slow it down with --rate", out.LeaderKills, o.killLeader)
	}
	return nil
}

// prepare gives every session a value and a count of one, and watches its moves.
func (d *drainBench) prepare(ctx context.Context) error {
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
			if err := d.bring(ctx, s); err != nil {
				return err
			}
			if err := d.call(ctx, i); err != nil {
				return err
			}
			return d.ledger.Do(s.ID(), checker.KindPut, func() (int64, baton.Reply, error) {
				r, err := s.Put(ctx, checker.KeyRegister, append(workload.EncodeVersion(1, 0), d.value...))
				return 1, r, err
			})
		})
	}
	err := g.Wait()
	d.begun = d.ledger.Now()
	return err
}

// bring moves a session to the node that is to be drained. It was opened there, but on a
// busy machine that node may have lost it since.
func (d *drainBench) bring(ctx context.Context, s *baton.Session) error {
	if s.Owner().Name == d.node {
		return nil
	}
	return d.remote.CallAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		_, err := a.Migrate(ctx, admin.MigrateRequest{Session: s.ID(), To: d.node, By: "bench"})
		return err
	})
}

func (d *drainBench) call(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, drainAnswered)
	defer cancel()
	s := d.sessions[i]
	return d.ledger.Do(s.ID(), checker.KindIncr, func() (int64, baton.Reply, error) { return s.Incr(ctx, checker.KeyCounter, 1) })
}

// load calls the sessions in turn at the target's rate, each only once at a time,
// until the returned function is called; that waits for the answers.
func (d *drainBench) load(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	loop := make(chan struct{})
	var calls sync.WaitGroup
	busy := make([]atomic.Bool, len(d.sessions))
	go func() {
		defer close(loop)
		if d.target == 0 {
			return
		}
		tick := time.NewTicker(time.Second / time.Duration(d.target))
		defer tick.Stop()
		for i := 0; ; i = (i + 1) % len(d.sessions) {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			if busy[i].Swap(true) {
				continue
			}
			calls.Go(func() {
				defer busy[i].Store(false)
				_ = d.call(context.WithoutCancel(ctx), i) // the ledger has what became of it
			})
		}
	}()
	return func() {
		cancel()
		<-loop
		calls.Wait()
	}
}

// run drains, and kills leaders meanwhile.
func (d *drainBench) run(ctx context.Context) (admin.DrainReport, error) {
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
		err = nil // the report has it
	}
	return report, errors.Join(err, <-killed)
}

// killLeaders kills the leader at even shares of the drain, each time once the
// cluster is whole again. A leader that is itself being drained hands over first:
// its death would take the drain's work away.
func (d *drainBench) killLeaders(ctx context.Context, job uint64) error {
	for d.kills < d.killLeader && d.awaitMoved(ctx, d.share(d.kills+1)) {
		n := d.leader(ctx)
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
		if err := d.hold(ctx, job); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// share is how many moves come before the nth kill.
func (d *drainBench) share(n int) int64 {
	return int64(d.sessionCount) * int64(n) / int64(d.killLeader+1)
}

// awaitMoved reports false if ctx ended before.
func (d *drainBench) awaitMoved(ctx context.Context, n int64) bool {
	for d.moved.Load() < n {
		if !workload.Sleep(ctx, drainPoll) {
			return false
		}
	}
	return true
}

// hold waits until the cluster is whole. If the drain comes to the next kill
// before, it is paused until then.
func (d *drainBench) hold(ctx context.Context, job uint64) error {
	healthy, whole := context.WithCancel(ctx)
	defer whole()
	held := make(chan bool, 1)
	go func() {
		next := d.kills < d.killLeader && d.awaitMoved(healthy, d.share(d.kills+1))
		held <- next && d.update(ctx, job, "pause")
	}()
	err := d.cluster.WaitHealthy(ctx, localcluster.FormTimeout)
	whole()
	if <-held {
		d.update(ctx, job, "resume")
	}
	return err
}

// update asks until there is a leader to answer, and reports whether the job is
// there to be updated.
func (d *drainBench) update(ctx context.Context, job uint64, action string) bool {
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

// leader finds a leader that is not being drained. nil: ctx ended.
func (d *drainBench) leader(ctx context.Context) *localcluster.Node {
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

// judge reads every session once more and compares.
func (d *drainBench) judge(ctx context.Context, r admin.DrainReport) (drainBenchJSON, error) {
	h := d.ledger.History()
	h.Finals = make([]checker.Final, len(d.sessions))
	var g errgroup.Group
	g.SetLimit(4 * workload.OpenersMax)
	for i, s := range d.sessions {
		g.Go(func() error {
			f := checker.Final{Session: s.ID(), Through: s.Owner().Name}
			var err error
			if f.Counter, _, err = workload.ReadVersion(ctx, s, checker.KeyCounter); err == nil {
				f.Version, _, err = workload.ReadVersion(ctx, s, checker.KeyRegister)
			}
			if err != nil {
				f.Err = err.Error()
			}
			h.Finals[i] = f
			return nil
		})
	}
	_ = g.Wait()
	found := checker.Check(&h)
	for _, f := range h.Finals {
		if f.Err != "" {
			found.Report(&found.Lost, 1, "session %s cannot be read: %s", f.Session, f.Err)
		}
	}
	var v admin.Verdict
	if err := d.remote.CallAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		v, err = a.Verify(ctx)
		return err
	}); err != nil {
		return drainBenchJSON{}, err
	}
	return d.sum(&h, r, found, v), nil
}

func (d *drainBench) sum(h *checker.History, r admin.DrainReport, found checker.Findings, v admin.Verdict) drainBenchJSON {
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
	out.Moves, out.PauseUS = len(pauses), checker.QuantilesOf(pauses)
	out.Calls, out.CallUS = len(calls), checker.QuantilesOf(calls)
	out.Crossed, out.CrossedUS = len(crossed), checker.QuantilesOf(crossed)
	return out
}

func printDrainBench(w io.Writer, out drainBenchJSON) {
	fmt.Fprintf(w, "%s drained: %s, %d of %d sessions on %d connections moved in %s, %.0f/s; failed %d, lost %d, duplicated %d, %d leaders killed\n",
		out.Node, out.State, out.Moved, out.Sessions, out.Conns, demo.FormatMicros(out.TookUS), out.SessionsPS, out.Failed, out.Lost, out.Duplicated, out.LeaderKills)
	line := func(name string, q admin.Quantiles, n int) {
		fmt.Fprintf(w, "  %-16s p50 %s, p99 %s, max %s, of %d\n", name, demo.FormatMicros(q.P50), demo.FormatMicros(q.P99), demo.FormatMicros(q.Max), n)
	}
	line("clients' pauses", out.PauseUS, out.Moves)
	line("nodes' pauses", out.JobPauseUS, out.Moved)
	line("calls meanwhile", out.CallUS, out.Calls)
	line("calls across one", out.CrossedUS, out.Crossed)
	for _, v := range out.Violations {
		fmt.Fprintf(w, "  %s\n", v)
	}
}
