package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/lab/workload"
)

// failoverFlags are the settings of `bench --op failover`.
type failoverFlags struct {
	kills   int
	lost    int // machines
	standby bool
	think   time.Duration
	profile string
}

const (
	// wholeFor is how long the cluster has to be healthy before the next kill: more
	// than the longest lease, of 5 s, with the clocks' drift.
	wholeFor = 5500 * time.Millisecond
	// servedWithin is when a session counts as not served again.
	servedWithin = 30 * time.Second
)

func (o *failoverFlags) flags(f *pflag.FlagSet) {
	f.IntVar(&o.kills, "kills", 20, "failover: how many nodes to kill -9, one after the other")
	f.IntVar(&o.lost, "machines", 4, "failover: how many nodes more to kill together with their supervisors, as if their machines were lost")
	f.BoolVar(&o.standby, "standby", true, "failover: clients keep a connection to their session's successor; herd: only if given")
	f.DurationVar(&o.think, "think", 500*time.Millisecond, "failover: mean pause between two calls of a session; after a kill those of the node call at once")
	f.StringVar(&o.profile, "profile", "lan", "failover, herd: the nodes' timing")
}

func (o *failoverFlags) check(b *benchFlags, need func(ok bool, format string, args ...any)) {
	if b.op != "failover" && b.op != "herd" {
		return
	}
	need(b.self, "--op %s needs --self: it is about nodes that it started", b.op)
	need(b.drain.sessions >= 1 && b.drain.sessions <= 100_000, "--sessions must be 1 to 100000")
	need(o.kills >= 1 && o.kills <= 1000, "--kills must be 1 to 1000")
	need(o.lost >= 0 && o.lost <= 1000, "--machines must be 0 to 1000")
	need(o.think >= time.Millisecond, "--think must be at least 1ms")
}

// failoverJSON is what `bench --op failover` finds. A session is served again when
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
	Timeline timelineJSON    `json:"timeline"`
}

// timelineJSON is since the kill, in microseconds; 0: not known.
type timelineJSON struct {
	SuspectedUS   int64  `json:"suspected_us"`
	PromisesOutUS int64  `json:"promises_out_us"`
	FencedUS      int64  `json:"fenced_us"`
	AssignedUS    int64  `json:"assigned_us"`
	ServedUS      int64  `json:"served_us"`
	Why           string `json:"why,omitempty"`
}

// timelineOf finds a node's failover among those that the leader saw to.
func timelineOf(all []admin.Failover, node string, killed time.Time) (t timelineJSON) {
	since := func(at time.Time) int64 {
		if at.Before(killed) {
			return 0
		}
		return at.Sub(killed).Microseconds()
	}
	for _, f := range all {
		if f.Node == node && f.FencedAt.After(killed) {
			t = timelineJSON{
				SuspectedUS: since(f.SuspectedAt), PromisesOutUS: since(f.PromisesOutAt),
				FencedUS: since(f.FencedAt), AssignedUS: since(f.AssignedAt), Why: f.Why,
			}
		}
	}
	return t
}

// failoverBench runs one.
type failoverBench struct {
	benchFlags
	p       *program
	cluster *localcluster.Cluster
	v       *workload.Survivors
	rng     *rand.Rand
}

func (p *program) benchFailover(ctx context.Context, flags benchFlags) error {
	begun := time.Now()
	o := &flags.failover
	if flags.seed == 0 {
		flags.seed = rand.Uint64N(1<<32) + 1
	}
	f, err := localcluster.New("", "", 0)
	if err != nil {
		return localError{err}
	}
	defer f.Close()
	f.SetProfile(o.profile)
	p.note("starting three nodes")
	if err := f.Run(ctx); err != nil {
		return localError{err}
	}
	b := &failoverBench{benchFlags: flags, p: p, cluster: f, v: workload.NewSurvivors(o.think), rng: rand.New(rand.NewPCG(flags.seed, 0))}
	b.v.Listeners = true
	defer b.v.Close()
	if err := b.open(ctx); err != nil {
		return localError{err}
	}
	load, stop := context.WithCancel(ctx)
	defer stop()
	b.v.Run(load)
	out := failoverJSON{Op: flags.op, Sessions: flags.drain.sessions, Standby: o.standby, Profile: o.profile, Seed: flags.seed}
	for all := o.kills + o.lost; len(out.Kills) < all && ctx.Err() == nil; {
		n := len(out.Kills)
		k, err := b.kill(ctx, o.lost*(n+1)/all > o.lost*n/all)
		if err != nil {
			return localError{err}
		}
		out.Kills = append(out.Kills, k)
		p.note("%s", k.describe(len(out.Kills)))
	}
	stop()
	tidy, cancel := context.WithTimeout(context.WithoutCancel(ctx), workload.CallTimeout)
	defer cancel()
	b.v.Finish(tidy)
	out.DurationUS = time.Since(begun).Microseconds()
	out.sum(b.v)
	p.print(out, func(w io.Writer) { printFailover(w, out) })
	if out.Lost+out.Duplicated+out.Refused > 0 {
		return violation{"calls were lost, counted twice or refused: " + out.Why}
	}
	if out.unserved() > 0 || b.v.Unread > 0 {
		return silent{errors.New("sessions were not served again in time, or could not be read in the end")}
	}
	return nil
}

func (b *failoverBench) open(ctx context.Context) error {
	for i := range b.conns {
		c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: b.cluster.UserAddrs(i % localcluster.Size), PKI: b.cluster.PKI, NoStandby: !b.failover.standby, RequestTimeout: workload.CallTimeout})
		if err != nil {
			return err
		}
		b.v.Clients = append(b.v.Clients, c)
	}
	b.p.note("opening %d sessions", b.drain.sessions)
	return b.v.Open(ctx, b.drain.sessions, func(i int) string { return b.cluster.Nodes[i%localcluster.Size].Name })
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
	wait, cancel := context.WithTimeout(ctx, servedWithin)
	took, missing := b.v.WaitServed(wait, owned, at)
	heard, deaf := b.v.WaitServed(wait, listeners, at)
	cancel()
	k.ServedUS, k.HeardUS, k.Unserved = checker.QuantilesOf(took), checker.QuantilesOf(heard), missing+deaf
	ask, cancel := context.WithTimeout(ctx, localcluster.AdminTimeout)
	defer cancel()
	_ = b.cluster.WithAdmin(ask, func(ctx context.Context, a *admin.Client) error {
		all, err := a.Failovers(ctx)
		k.Timeline = timelineOf(all, n.Name, at)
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
		b.p.note("the sessions were not spread: %v", err)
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
		number, k.Node, what, k.Sessions, micros(k.ServedUS.P50), micros(k.ServedUS.P99), micros(k.ServedUS.Max), micros(k.HeardUS.P99))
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
			fmt.Fprintf(w, "%-40s %8s %13s %7s %20s\n", row.what, micros(row.MedianUS), micros(row.P90US), micros(row.WorstUS), micros(row.ListenersUS))
		}
	}
	if k := out.Worst; k != nil {
		fmt.Fprintf(w, "the worst, of %s: ", k.Node)
		printTimeline(w, k.Timeline)
	}
	fmt.Fprintf(w, "%d calls: %d lost, %d counted twice, %d refused; seed %d\n", out.Calls, out.Lost, out.Duplicated, out.Refused, out.Seed)
}

func printTimeline(w io.Writer, t timelineJSON) {
	fmt.Fprintf(w, "killed 0, suspected %s (%s), promises out %s, fenced %s, assigned %s, served %s\n",
		micros(t.SuspectedUS), t.Why, micros(t.PromisesOutUS), micros(t.FencedUS), micros(t.AssignedUS), micros(t.ServedUS))
}
