package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"sync"
	"syscall"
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
	// herdClients is how many there are by default.
	herdClients = 10_000
	// herdThink is the mean pause between two calls of a client: most are idle.
	herdThink = 20 * time.Second
	// herdWithin is when a client counts as not served again.
	herdWithin = 2 * time.Minute
	// herdGCPercent lets the heap of 10,000 clients, some 2 GB, double twice.
	herdGCPercent = 300
	// herdNice is the clients' niceness by default: real ones have processors of their
	// own, and 10,000 on the nodes' would keep these from their work.
	herdNice = 10
	// niceMax is as nice as a process can be.
	niceMax = 19
	// filesKept are file descriptors that are not for clients.
	filesKept = 512
)

// herdJSON is what `scenario herd` finds: all clients lose their node at once,
// each with a connection of its own, and all call at once.
type herdJSON struct {
	Op       string          `json:"op"`
	Clients  int             `json:"clients"`
	Standby  bool            `json:"standby"`
	Profile  string          `json:"profile"`
	Leader   bool            `json:"leader"` // the node that was lost led
	ServedUS admin.Quantiles `json:"served_us"`
	Unserved int             `json:"unserved"`
	Timeline demo.Timeline   `json:"timeline"`
	// Arrivals at the nodes that were left, because of it; absent where the nodes could
	// not be asked.
	Arrivals *arrivalsJSON `json:"arrivals,omitempty"`
	// Dials are the clients': how many failed, and of those how many were turned away.
	DialsFailed  uint64 `json:"dials_failed"`
	DialsRefused uint64 `json:"dials_refused"`
	// ClientsNice is by how much the clients gave way to the nodes.
	ClientsNice int `json:"clients_nice"`
	// SpreadUS is over how long the clients were to come, as the nodes say.
	SpreadUS int64 `json:"spread_us"`
	// Processor time from the kill until the last client was served again: this
	// process's, which is all clients, and the nodes'.
	ClientCPUUS int64 `json:"client_cpu_us"`
	NodeCPUUS   int64 `json:"node_cpu_us"`
	// StalledUS is how late a timer of this process was at worst meanwhile: by so much
	// its figures may be its own.
	StalledUS  int64  `json:"stalled_us"`
	Calls      int64  `json:"calls"`
	Refused    int64  `json:"refused"` // calls that ended in an error
	Lost       int64  `json:"lost"`
	Duplicated int64  `json:"duplicated"`
	Why        string `json:"why,omitempty"`
	DurationUS int64  `json:"duration_us"`
}

// herdBench runs one.
type herdBench struct {
	*options
	f      *localcluster.Cluster
	v      *workload.Survivors
	victim *localcluster.Node
	out    herdJSON
}

// benchHerd connects all clients to one node, kills the node, and measures when they are served again.
func benchHerd(ctx context.Context, o *options) error {
	begun := time.Now()
	// What this process collects is taken from the processors that the nodes share.
	defer debug.SetGCPercent(debug.SetGCPercent(herdGCPercent))
	if most := filesMax() - filesKept; o.clients > most {
		o.logf("%d clients instead of %d: each needs a file descriptor (ulimit -n)", most, o.clients)
		o.clients = most
	}
	f, err := o.startCluster(ctx, o.profile)
	if err != nil {
		return err
	}
	defer f.Close()
	b := &herdBench{options: o, f: f, v: workload.NewSurvivors(o.thinkTime(o.clients, herdThink))}
	b.out = herdJSON{Op: o.op, Clients: o.clients, Standby: o.standby, Profile: o.profile}
	defer b.v.Close()
	if err := b.start(ctx); err != nil {
		return err
	}
	load, stop := context.WithCancel(ctx)
	defer stop()
	b.v.Run(load)
	if err := b.f.WaitHealthy(ctx, healthyWithin); err != nil {
		return err
	}
	b.stampede(ctx)
	stop()
	tidy, cancel := context.WithTimeout(context.WithoutCancel(ctx), herdWithin)
	defer cancel()
	b.v.Finish(tidy)
	out := &b.out
	out.Calls, out.Refused, out.Lost, out.Duplicated, out.Why = b.v.Calls.Load(), b.v.Refused.Load(), b.v.Lost.Load(), b.v.Duplicated.Load(), b.v.LastFailure()
	out.DurationUS = time.Since(begun).Microseconds()
	o.print(b.out, func(w io.Writer) { printHerd(w, b.out) })
	switch {
	case out.Lost+out.Duplicated+out.Refused > 0:
		return &exitError{exitViolation, errors.New("calls were lost, counted twice or refused: " + out.Why)}
	case out.Unserved > 0 || b.v.Unread > 0:
		return errors.New("clients were not served again in time, or could not be read in the end")
	}
	return nil
}

// start runs the nodes, chooses the one that dies, gives way to it and the others,
// and connects the clients.
func (b *herdBench) start(ctx context.Context) error {
	st, err := b.f.Status(ctx)
	if err != nil {
		return err
	}
	i := 0
	for b.victimRole != "any" && (b.f.Nodes[i].Name == st.Leader) != (b.victimRole == "leader") {
		if i++; i == localcluster.Size {
			return errors.New("the cluster has no leader: try again")
		}
	}
	b.victim = b.f.Nodes[i]
	if b.setNice != nil && b.nice > 0 {
		b.out.ClientsNice = b.nice
		if err := b.setNice(b.nice); err != nil {
			b.logf("the clients do not give way to the nodes: %v", err)
			b.out.ClientsNice = 0
		}
	}
	b.logf("%d clients connect to %s", b.clients, b.victim.Name)
	return b.connect(ctx, i)
}

// connect dials all clients, each with a socket of its own, and opens a session a
// client at node i.
func (b *herdBench) connect(ctx context.Context, i int) error {
	var mu sync.Mutex
	g, dial := errgroup.WithContext(ctx)
	g.SetLimit(4 * workload.OpenersMax)
	for range b.clients {
		g.Go(func() error {
			c, err := baton.Dial(dial, baton.ClientConfig{
				Addrs: b.f.UserAddrs(i), PKI: b.f.PKI, NoStandby: !b.standby,
				RequestTimeout: workload.CallTimeout,
			})
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			b.v.Clients = append(b.v.Clients, c)
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return b.v.Open(ctx, b.clients, func(int) string { return b.victim.Name })
}

// stampede kills the node, has all clients call, and measures until all are served
// again, or have been waited for long enough.
func (b *herdBench) stampede(ctx context.Context) {
	f, v, out := b.f, b.v, &b.out
	before, dials := connsOf(ctx, f, localcluster.Size), dialsOf(v)
	if st, err := f.Status(ctx); err == nil {
		out.Leader = st.Leader == b.victim.Name
	}
	f.SetUnreachable(b.victim.Name, true)
	owned, _ := v.OwnedBy(b.victim.Name)
	at, cpu, nodes := time.Now(), demo.ProcessCPU(), f.CPUExcept(b.victim)
	stalls := watchStalls()
	wait, cancel := context.WithTimeout(ctx, herdWithin)
	defer cancel()
	b.victim.Process.Kill()
	v.CallNow(owned)
	took, missing := v.WaitServed(wait, owned, at)
	cancel()
	out.ServedUS, out.Unserved, out.StalledUS = checker.QuantilesOf(took), missing, stalls().Microseconds()
	out.ClientCPUUS, out.NodeCPUUS = (demo.ProcessCPU() - cpu).Microseconds(), (f.CPUExcept(b.victim) - nodes).Microseconds()
	since := dialsOf(v)
	out.DialsFailed, out.DialsRefused = since.Failed-dials.Failed, since.Refused-dials.Refused
	out.SpreadUS = before[b.victim.Name].SpreadUS
	out.Arrivals = arrivals(before, connsOf(ctx, f, localcluster.Size-1), b.victim.Name)
	_ = f.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		all, err := a.Failovers(ctx)
		out.Timeline = demo.FindTimeline(all, b.victim.Name, at)
		return err
	})
	out.Timeline.ServedUS = out.ServedUS.Max
}

// dialsOf sums up what the clients counted.
func dialsOf(v *workload.Survivors) (sum baton.ClientStats) {
	for _, c := range v.Clients {
		st := c.Stats()
		sum.Failed += st.Failed
		sum.Refused += st.Refused
	}
	return sum
}

// watchStalls measures how late a timer of this process is at worst until the
// result is called.
func watchStalls() (worst func() time.Duration) {
	const every = 20 * time.Millisecond
	stop, late := make(chan struct{}), make(chan time.Duration)
	go func() {
		var most time.Duration
		for {
			begun := time.Now()
			select {
			case <-stop:
				late <- most
				return
			case <-time.After(every):
				most = max(most, time.Since(begun)-every)
			}
		}
	}()
	return func() time.Duration {
		close(stop)
		return <-late
	}
}

// connsOf is each reachable node's connections. A node that is busy may be slow to
// answer, so all are asked until as many have that are there, or for ten seconds.
func connsOf(ctx context.Context, f *localcluster.Cluster, there int) map[string]admin.ConnCounts {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for {
		out := map[string]admin.ConnCounts{}
		if st, err := f.Status(ctx); err == nil {
			for _, n := range st.Nodes {
				if n.Reachable {
					out[n.Name] = n.Conns
				}
			}
		}
		if len(out) >= there {
			return out
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return out
		}
	}
}

// arrivalsJSON is what came to the nodes that were left: handshakes by how, those
// turned away by a limit, and by QUIC as too many waited to be accepted. WaitingMost
// handshakes waited for a processor at one node at once, of WaitingMax that may.
type arrivalsJSON struct {
	Full        uint64 `json:"full"`
	Resumed     uint64 `json:"resumed"`
	ZeroRTT     uint64 `json:"zero_rtt"`
	Refused     uint64 `json:"refused"`
	Overflown   uint64 `json:"overflown"`
	WaitingMost int    `json:"waiting_most"`
	WaitingMax  int    `json:"waiting_max"`
}

func arrivals(before, after map[string]admin.ConnCounts, but string) *arrivalsJSON {
	out := new(arrivalsJSON)
	for name, b := range before {
		if name == but {
			continue
		}
		a, ok := after[name]
		if !ok {
			return nil
		}
		out.Full += a.Full - b.Full
		out.Resumed += a.Resumed - b.Resumed
		out.ZeroRTT += a.ZeroRTT - b.ZeroRTT
		out.Refused += a.Refused - b.Refused
		out.Overflown += a.Overflown - b.Overflown
		out.WaitingMost, out.WaitingMax = max(out.WaitingMost, a.WaitingMost), max(out.WaitingMax, a.WaitingMax)
	}
	if len(before) == 0 {
		return nil
	}
	return out
}

func printHerd(w io.Writer, out herdJSON) {
	role := "a follower"
	if out.Leader {
		role = "the leader"
	}
	fmt.Fprintf(w, "%d clients lost their node, %s, at once, standby %v, profile %s: served again after %s p50, %s p99, %s at most; %d were not\n",
		out.Clients, role, out.Standby, out.Profile, demo.FormatMicros(out.ServedUS.P50), demo.FormatMicros(out.ServedUS.P99), demo.FormatMicros(out.ServedUS.Max), out.Unserved)
	fmt.Fprintln(w, out.Timeline)
	fmt.Fprintf(w, "they were to come over %s", demo.FormatMicros(out.SpreadUS))
	if a := out.Arrivals; a != nil {
		n := a.Full + a.Resumed + a.ZeroRTT
		fmt.Fprintf(w, ": %d handshakes at the others (%.2f a client), %d full, %d resumed, %d with 0-RTT; %d more turned away, %d by the accept queue; %d waited for a processor at most, of %d that may",
			n, float64(n)/float64(out.Clients), a.Full, a.Resumed, a.ZeroRTT, a.Refused, a.Overflown, a.WaitingMost, a.WaitingMax)
	}
	fmt.Fprintf(w, "\n%d of their dials failed, %d of them turned away; processor time: clients %s (niceness %d), nodes %s; this process was late by %s at worst\n",
		out.DialsFailed, out.DialsRefused, demo.FormatMicros(out.ClientCPUUS), out.ClientsNice, demo.FormatMicros(out.NodeCPUUS), demo.FormatMicros(out.StalledUS))
	fmt.Fprintf(w, "%d calls: %d lost, %d counted twice, %d refused\n", out.Calls, out.Lost, out.Duplicated, out.Refused)
}

// filesMax is how many file descriptors this process may have open.
func filesMax() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return 1024
	}
	return int(min(r.Cur, 1<<20))
}
