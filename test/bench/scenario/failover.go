package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// failoverTimeout is how long the benchmark waits for a killed node's sessions to be served again.
const failoverTimeout = 30 * time.Second

const (
	// stableFor is how long the cluster must be healthy before the next kill. It exceeds the
	// longest lease, 5 s, plus the allowed clock drift.
	stableFor = 5500 * time.Millisecond
	// healthyWithin is how long a restarted node may take to become healthy.
	healthyTimeout = 20 * time.Second
	// healthEvery is how often the cluster's status is polled.
	healthEvery = 100 * time.Millisecond
)

// failoverJSON is the result of the failover scenario. A session counts as served again when one of
// its calls succeeds under a later epoch, or, for a session that only listens, when its client
// learns of the new owner. Each kill yields the p99 of that time over the calling sessions; the
// statistics summarize these values over all kills.
type failoverJSON struct {
	Op         string     `json:"op"`
	Sessions   int        `json:"sessions"`
	Standby    bool       `json:"standby"`
	Profile    string     `json:"profile"`
	Kills      []killJSON `json:"kills"`
	killsJSON             // kills of only the node's process
	Leaders    killsJSON  `json:"leaders"` // process kills that hit the leader
	Others     killsJSON  `json:"others"`
	Machines   killsJSON  `json:"machines"`
	Worst      *killJSON  `json:"worst,omitempty"`
	Calls      int64      `json:"calls"`
	Lost       int64      `json:"lost"`
	Duplicated int64      `json:"duplicated"`
	Refused    int64      `json:"refused"` // calls that returned an error
	Why        string     `json:"why,omitempty"`
	Seed       uint64     `json:"seed"`
	DurationUS int64      `json:"duration_us"`
}

// killsJSON summarizes several kills.
type killsJSON struct {
	MedianUS int64 `json:"median_us"`
	P90US    int64 `json:"p90_us"` // with 20 kills, the 18th fastest
	WorstUS  int64 `json:"worst_us"`
	// ListenersUS is the median over the kills of each kill's p99 for the sessions that only
	// listen.
	ListenersUS int64 `json:"listeners_us"`
}

// killJSON is the measurement of one kill.
type killJSON struct {
	Node     string          `json:"node"`
	Leader   bool            `json:"leader"`
	Machine  bool            `json:"machine"` // the node's supervisor was killed, too
	Sessions int             `json:"sessions"`
	Unserved int             `json:"unserved"` // sessions that were not served again in time
	ServedUS admin.Quantiles `json:"served_us"`
	HeardUS  admin.Quantiles `json:"heard_us"` // time until listening sessions learned of their new owner
	Timeline Timeline        `json:"timeline"`
}

// failoverBench holds the state of one run of the failover scenario.
type failoverBench struct {
	*options
	cluster   *localcluster.Cluster
	survivors *Survivors
	rng       *rand.Rand
}

// benchFailover kills nodes one at a time under load, and measures when their sessions are served again.
func benchFailover(ctx context.Context, o *options) error {
	begun := time.Now()
	f, err := o.startCluster(ctx, o.profile)
	if err != nil {
		return err
	}
	defer f.Close()
	b := &failoverBench{options: o, cluster: f, survivors: NewSurvivors(o.think), rng: rand.New(rand.NewPCG(o.seed, 0))}
	b.survivors.Listeners = true
	defer b.survivors.Close()
	if err := b.openSessions(ctx); err != nil {
		return err
	}
	load, stop := context.WithCancel(ctx)
	defer stop()
	b.survivors.Run(load)
	out := failoverJSON{Op: o.op, Sessions: o.sessionCount, Standby: o.standby, Profile: o.profile, Seed: o.seed}
	for all := o.kills + o.machines; len(out.Kills) < all && ctx.Err() == nil; {
		n := len(out.Kills)
		k, err := b.killNode(ctx, o.machines*(n+1)/all > o.machines*n/all)
		if err != nil {
			return err
		}
		out.Kills = append(out.Kills, k)
		o.logf("%s", k.formatLine(len(out.Kills)))
	}
	stop()
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), workload.CallTimeout)
	defer cancel()
	b.survivors.Finish(cleanup)
	out.DurationUS = time.Since(begun).Microseconds()
	out.summarize(b.survivors)
	o.print(out, func(w io.Writer) { printFailover(w, out) })
	if out.Lost+out.Duplicated+out.Refused > 0 {
		return &exitError{exitViolation, errors.New("calls were lost, counted twice or refused: " + out.Why)}
	}
	if out.countUnserved() > 0 || b.survivors.Unread > 0 {
		return errors.New("sessions were not served again in time, or their final read failed")
	}
	return nil
}

func (b *failoverBench) openSessions(ctx context.Context) error {
	for i := range b.conns {
		c, err := baton.Dial(
			ctx,
			baton.ClientConfig{
				Addrs:          b.cluster.UserAddrs(i % localcluster.Size),
				PKI:            b.cluster.PKI,
				NoStandby:      !b.standby,
				RequestTimeout: workload.CallTimeout,
			},
		)
		if err != nil {
			return err
		}
		b.survivors.Clients = append(b.survivors.Clients, c)
	}
	b.logf("opening %d sessions", b.sessionCount)
	return b.survivors.Open(ctx, b.sessionCount, func(i int) string { return b.cluster.Nodes[i%localcluster.Size].Name })
}

// killNode waits for a stable cluster, kills a random node with SIGKILL, measures when its sessions
// are served again, and restarts it. If machine is set, the node's supervisor is killed first, so
// that it cannot report the kill.
func (b *failoverBench) killNode(ctx context.Context, machine bool) (killJSON, error) {
	if err := b.waitStable(ctx); err != nil {
		return killJSON{}, err
	}
	st, err := b.cluster.Status(ctx)
	if err != nil {
		return killJSON{}, err
	}
	n := b.cluster.Nodes[b.rng.IntN(localcluster.Size)]
	b.cluster.SetUnreachable(n.Name, true)
	owned, listeners := b.survivors.OwnedBy(n.Name)
	k := killJSON{Node: n.Name, Leader: st.Leader == n.Name, Machine: machine, Sessions: len(owned) + len(listeners)}
	if machine {
		localcluster.KillChildren(n.Process.PID())
	}
	at := time.Now()
	n.Process.Kill()
	b.survivors.CallNow(owned)
	wait, cancel := context.WithTimeout(ctx, failoverTimeout)
	took, missing := b.survivors.WaitServed(wait, owned, at)
	heard, missingListeners := b.survivors.WaitServed(wait, listeners, at)
	cancel()
	k.ServedUS, k.HeardUS, k.Unserved = harness.HistogramOf(took).
		Quantiles(),
		harness.HistogramOf(heard).
			Quantiles(),
		missing+missingListeners
	request, cancel := context.WithTimeout(ctx, localcluster.AdminTimeout)
	defer cancel()
	_ = b.cluster.WithAdmin(request, func(ctx context.Context, a *admin.Client) error {
		all, err := a.Failovers(ctx)
		k.Timeline = FindTimeline(all, n.Name, at)
		return err
	})
	k.Timeline.ServedUS = k.ServedUS.Max
	if err := b.cluster.StartNode(n); err != nil {
		return k, err
	}
	b.cluster.SetUnreachable(n.Name, false)
	return k, nil
}

// waitStable waits until the cluster is healthy, rebalances the sessions, and then waits until the
// cluster has been healthy for stableFor without interruption.
func (b *failoverBench) waitStable(ctx context.Context) error {
	if err := b.cluster.WaitHealthy(ctx, healthyTimeout); err != nil {
		return err
	}
	spread, cancel := context.WithTimeout(ctx, healthyTimeout)
	defer cancel()
	if err := b.cluster.WithAdmin(spread, func(ctx context.Context, a *admin.Client) error {
		plan, err := a.Rebalance(ctx, admin.RebalanceOptions{})
		if err == nil && plan.Job != 0 {
			_, err = a.FollowJob(ctx, plan.Job, func(admin.DrainReport) {})
		}
		return err
	}); err != nil {
		b.logf("the rebalance failed: %v", err)
	}
	for since := time.Now(); time.Since(since) < stableFor; {
		if st, err := b.cluster.Status(ctx); err != nil || !st.Healthy {
			since = time.Now()
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(healthEvery):
		}
	}
	return nil
}

func (out *failoverJSON) countUnserved() (n int) {
	for i := range out.Kills {
		n += out.Kills[i].Unserved
	}
	return n
}

func (out *failoverJSON) summarize(v *Survivors) {
	out.Calls, out.Lost, out.Duplicated, out.Refused = v.Calls.Load(), v.Lost.Load(), v.Duplicated.Load(), v.Refused.Load()
	out.Why = v.LastFailure()
	if len(out.Kills) == 0 {
		return
	}
	of := func(which func(killJSON) bool) killsJSON {
		return summarizeKills(slices.DeleteFunc(slices.Clone(out.Kills), func(k killJSON) bool { return !which(k) }))
	}
	out.killsJSON = of(func(k killJSON) bool { return !k.Machine })
	out.Leaders = of(func(k killJSON) bool { return !k.Machine && k.Leader })
	out.Others = of(func(k killJSON) bool { return !k.Machine && !k.Leader })
	out.Machines = of(func(k killJSON) bool { return k.Machine })
	worst := slices.MaxFunc(out.Kills, func(a, b killJSON) int { return cmp.Compare(a.ServedUS.P99, b.ServedUS.P99) })
	out.Worst = &worst
}

func summarizeKills(kills []killJSON) (out killsJSON) {
	n := len(kills)
	if n == 0 {
		return out
	}
	var served, heard []int64
	for _, k := range kills {
		served, heard = append(served, k.ServedUS.P99), append(heard, k.HeardUS.P99)
	}
	slices.Sort(served)
	slices.Sort(heard)
	median := func(v []int64) int64 { return (v[(n-1)/2] + v[n/2]) / 2 }
	return killsJSON{MedianUS: median(served), P90US: served[(9*n+9)/10-1], WorstUS: served[n-1], ListenersUS: median(heard)}
}

func (k *killJSON) formatLine(number int) string {
	what := ""
	if k.Leader {
		what = ", leader"
	}
	if k.Machine {
		what += ", machine lost"
	}
	return fmt.Sprintf(
		"%2d %s%s, %d sessions: served again after %s p50, %s p99, %s at most; listeners %s p99",
		number,
		k.Node,
		what,
		k.Sessions,
		demo.FormatMicros(k.ServedUS.P50),
		demo.FormatMicros(k.ServedUS.P99),
		demo.FormatMicros(k.ServedUS.Max),
		demo.FormatMicros(k.HeardUS.P99),
	)
}

func printFailover(w io.Writer, out failoverJSON) {
	fmt.Fprintf(w, "%d kills, %d sessions, standby %v, profile %s\n", len(out.Kills), out.Sessions, out.Standby, out.Profile)
	for i := range out.Kills {
		fmt.Fprintln(w, out.Kills[i].formatLine(i+1))
	}
	fmt.Fprintf(w, "\nof each kill the p99 until served again   median   nine of ten   worst   listeners' median\n")
	for _, row := range []struct {
		what string
		killsJSON
	}{{"process", out.Others}, {"process, leader", out.Leaders}, {"machine", out.Machines}} {
		if row.WorstUS > 0 {
			fmt.Fprintf(
				w,
				"%-40s %8s %13s %7s %20s\n",
				row.what,
				demo.FormatMicros(row.MedianUS),
				demo.FormatMicros(row.P90US),
				demo.FormatMicros(row.WorstUS),
				demo.FormatMicros(row.ListenersUS),
			)
		}
	}
	if k := out.Worst; k != nil {
		fmt.Fprintf(w, "the worst, of %s: ", k.Node)
		fmt.Fprintln(w, k.Timeline)
	}
	fmt.Fprintf(w, "%d calls: %d lost, %d counted twice, %d refused; seed %d\n", out.Calls, out.Lost, out.Duplicated, out.Refused, out.Seed)
}
