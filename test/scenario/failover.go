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
	"github.com/baton-cluster/baton/internal/demo"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/lab/workload"
)

const (
	// wholeFor is how long the cluster has to be healthy before the next kill: more
	// than the longest lease, of 5 s, with the clocks' drift.
	wholeFor = 5500 * time.Millisecond
	// healthyWithin is how long a restarted node may take to become healthy.
	healthyWithin = 20 * time.Second
	// healthEvery is how often the cluster's status is polled.
	healthEvery = 100 * time.Millisecond
)

// failoverJSON is what `scenario failover` finds. A session is served again when
// a call of it is answered under a later epoch, or, if it only listens, when its client
// learns of the new owner. The statistics are over the kills, of each kill's p99
// over the sessions that call.
type failoverJSON struct {
	Op         string     `json:"op"`
	Sessions   int        `json:"sessions"`
	Standby    bool       `json:"standby"`
	Profile    string     `json:"profile"`
	Kills      []killJSON `json:"kills"`
	killsJSON             // of processes
	Leaders    killsJSON  `json:"leaders"` // those of them that led
	Others     killsJSON  `json:"others"`
	Machines   killsJSON  `json:"machines"`
	Worst      *killJSON  `json:"worst,omitempty"`
	Calls      int64      `json:"calls"`
	Lost       int64      `json:"lost"`
	Duplicated int64      `json:"duplicated"`
	Refused    int64      `json:"refused"` // calls that ended in an error
	Why        string     `json:"why,omitempty"`
	Seed       uint64     `json:"seed"`
	DurationUS int64      `json:"duration_us"`
}

// killsJSON sums kills up.
type killsJSON struct {
	MedianUS int64 `json:"median_us"`
	P90US    int64 `json:"p90_us"` // the 18th of 20
	WorstUS  int64 `json:"worst_us"`
	// ListenersUS is the median of the p99 over the sessions that only listen.
	ListenersUS int64 `json:"listeners_us"`
}

// killJSON is one failover.
type killJSON struct {
	Node     string          `json:"node"`
	Leader   bool            `json:"leader"`
	Machine  bool            `json:"machine"` // its supervisor was killed, too
	Sessions int             `json:"sessions"`
	Unserved int             `json:"unserved"` // not served again in time
	ServedUS admin.Quantiles `json:"served_us"`
	HeardUS  admin.Quantiles `json:"heard_us"` // by the sessions that only listen
	Timeline demo.Timeline   `json:"timeline"`
}

// failoverBench runs one.
type failoverBench struct {
	*options
	cluster *localcluster.Cluster
	v       *workload.Survivors
	rng     *rand.Rand
}

// benchFailover kills nodes one at a time under load, and measures when their sessions are served again.
func benchFailover(ctx context.Context, o *options) error {
	begun := time.Now()
	f, err := o.startCluster(ctx, o.profile)
	if err != nil {
		return err
	}
	defer f.Close()
	b := &failoverBench{options: o, cluster: f, v: workload.NewSurvivors(o.think), rng: rand.New(rand.NewPCG(o.seed, 0))}
	b.v.Listeners = true
	defer b.v.Close()
	if err := b.open(ctx); err != nil {
		return err
	}
	load, stop := context.WithCancel(ctx)
	defer stop()
	b.v.Run(load)
	out := failoverJSON{Op: o.op, Sessions: o.sessionCount, Standby: o.standby, Profile: o.profile, Seed: o.seed}
	for all := o.kills + o.machines; len(out.Kills) < all && ctx.Err() == nil; {
		n := len(out.Kills)
		k, err := b.kill(ctx, o.machines*(n+1)/all > o.machines*n/all)
		if err != nil {
			return err
		}
		out.Kills = append(out.Kills, k)
		o.logf("%s", k.describe(len(out.Kills)))
	}
	stop()
	tidy, cancel := context.WithTimeout(context.WithoutCancel(ctx), workload.CallTimeout)
	defer cancel()
	b.v.Finish(tidy)
	out.DurationUS = time.Since(begun).Microseconds()
	out.sum(b.v)
	o.print(out, func(w io.Writer) { printFailover(w, out) })
	if out.Lost+out.Duplicated+out.Refused > 0 {
		return &exitError{exitViolation, errors.New("calls were lost, counted twice or refused: " + out.Why)}
	}
	if out.unserved() > 0 || b.v.Unread > 0 {
		return errors.New("sessions were not served again in time, or could not be read in the end")
	}
	return nil
}

func (b *failoverBench) open(ctx context.Context) error {
	for i := range b.conns {
		c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: b.cluster.UserAddrs(i % localcluster.Size), PKI: b.cluster.PKI, NoStandby: !b.standby, RequestTimeout: workload.CallTimeout})
		if err != nil {
			return err
		}
		b.v.Clients = append(b.v.Clients, c)
	}
	b.logf("opening %d sessions", b.sessionCount)
	return b.v.Open(ctx, b.sessionCount, func(i int) string { return b.cluster.Nodes[i%localcluster.Size].Name })
}

// kill waits until the cluster has been healthy for long enough, kills a node
// with SIGKILL, waits until its sessions are served again, and restarts it. machine:
// the supervisor, which would report the kill, dies first.
func (b *failoverBench) kill(ctx context.Context, machine bool) (killJSON, error) {
	if err := b.whole(ctx); err != nil {
		return killJSON{}, err
	}
	st, err := b.cluster.Status(ctx)
	if err != nil {
		return killJSON{}, err
	}
	n := b.cluster.Nodes[b.rng.IntN(localcluster.Size)]
	b.cluster.SetUnreachable(n.Name, true)
	owned, listeners := b.v.OwnedBy(n.Name)
	k := killJSON{Node: n.Name, Leader: st.Leader == n.Name, Machine: machine, Sessions: len(owned) + len(listeners)}
	if machine {
		localcluster.KillChildren(n.Process.PID())
	}
	at := time.Now()
	n.Process.Kill()
	b.v.CallNow(owned)
	wait, cancel := context.WithTimeout(ctx, demo.FailoverTimeout)
	took, missing := b.v.WaitServed(wait, owned, at)
	heard, deaf := b.v.WaitServed(wait, listeners, at)
	cancel()
	k.ServedUS, k.HeardUS, k.Unserved = checker.QuantilesOf(took), checker.QuantilesOf(heard), missing+deaf
	ask, cancel := context.WithTimeout(ctx, localcluster.AdminTimeout)
	defer cancel()
	_ = b.cluster.WithAdmin(ask, func(ctx context.Context, a *admin.Client) error {
		all, err := a.Failovers(ctx)
		k.Timeline = demo.FindTimeline(all, n.Name, at)
		return err
	})
	k.Timeline.ServedUS = k.ServedUS.Max
	if err := b.cluster.StartNode(n); err != nil {
		return k, err
	}
	b.cluster.SetUnreachable(n.Name, false)
	return k, nil
}

// whole waits until the cluster is healthy and its sessions are spread, and then
// has been for wholeFor.
func (b *failoverBench) whole(ctx context.Context) error {
	if err := b.cluster.WaitHealthy(ctx, healthyWithin); err != nil {
		return err
	}
	spread, cancel := context.WithTimeout(ctx, healthyWithin)
	defer cancel()
	if err := b.cluster.WithAdmin(spread, func(ctx context.Context, a *admin.Client) error {
		plan, err := a.Rebalance(ctx, admin.RebalanceOptions{})
		if err == nil && plan.Job != 0 {
			_, err = a.FollowJob(ctx, plan.Job, func(admin.DrainReport) {})
		}
		return err
	}); err != nil {
		b.logf("the sessions were not spread: %v", err)
	}
	for since := time.Now(); time.Since(since) < wholeFor; {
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

func (out *failoverJSON) unserved() (n int) {
	for i := range out.Kills {
		n += out.Kills[i].Unserved
	}
	return n
}

func (out *failoverJSON) sum(v *workload.Survivors) {
	out.Calls, out.Lost, out.Duplicated, out.Refused = v.Calls.Load(), v.Lost.Load(), v.Duplicated.Load(), v.Refused.Load()
	out.Why = v.LastFailure()
	if len(out.Kills) == 0 {
		return
	}
	of := func(which func(killJSON) bool) killsJSON {
		return sumKills(slices.DeleteFunc(slices.Clone(out.Kills), func(k killJSON) bool { return !which(k) }))
	}
	out.killsJSON = of(func(k killJSON) bool { return !k.Machine })
	out.Leaders = of(func(k killJSON) bool { return !k.Machine && k.Leader })
	out.Others = of(func(k killJSON) bool { return !k.Machine && !k.Leader })
	out.Machines = of(func(k killJSON) bool { return k.Machine })
	worst := slices.MaxFunc(out.Kills, func(a, b killJSON) int { return cmp.Compare(a.ServedUS.P99, b.ServedUS.P99) })
	out.Worst = &worst
}

func sumKills(kills []killJSON) (out killsJSON) {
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

func (k *killJSON) describe(number int) string {
	what := ""
	if k.Leader {
		what = ", leader"
	}
	if k.Machine {
		what += ", machine lost"
	}
	return fmt.Sprintf("%2d %s%s, %d sessions: served again after %s p50, %s p99, %s at most; listeners %s p99",
		number, k.Node, what, k.Sessions, demo.FormatMicros(k.ServedUS.P50), demo.FormatMicros(k.ServedUS.P99), demo.FormatMicros(k.ServedUS.Max), demo.FormatMicros(k.HeardUS.P99))
}

func printFailover(w io.Writer, out failoverJSON) {
	fmt.Fprintf(w, "%d kills, %d sessions, standby %v, profile %s\n", len(out.Kills), out.Sessions, out.Standby, out.Profile)
	for i := range out.Kills {
		fmt.Fprintln(w, out.Kills[i].describe(i+1))
	}
	fmt.Fprintf(w, "\nof each kill the p99 until served again   median   nine of ten   worst   listeners' median\n")
	for _, row := range []struct {
		what string
		killsJSON
	}{{"process", out.Others}, {"process, leader", out.Leaders}, {"machine", out.Machines}} {
		if row.WorstUS > 0 {
			fmt.Fprintf(w, "%-40s %8s %13s %7s %20s\n", row.what, demo.FormatMicros(row.MedianUS), demo.FormatMicros(row.P90US), demo.FormatMicros(row.WorstUS), demo.FormatMicros(row.ListenersUS))
		}
	}
	if k := out.Worst; k != nil {
		fmt.Fprintf(w, "the worst, of %s: ", k.Node)
		fmt.Fprintln(w, k.Timeline)
	}
	fmt.Fprintf(w, "%d calls: %d lost, %d counted twice, %d refused; seed %d\n", out.Calls, out.Lost, out.Duplicated, out.Refused, out.Seed)
}
