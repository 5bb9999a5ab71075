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
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	// herdClients is the default number of clients.
	herdClients = 10_000
	// herdThinkTime is the mean pause between two calls of a client. It is long, so most clients
	// are idle.
	herdThinkTime = 20 * time.Second
	// herdTimeout is how long the scenario waits for the clients to be served again.
	herdTimeout = 2 * time.Minute
	// herdGCPercent lets the clients' heap, about 2 GB for 10,000 clients, grow fourfold between
	// collections.
	herdGCPercent = 300
	// herdNice is the default niceness of this process. Real clients run on their own machines, but
	// here 10,000 clients would take the nodes' CPU time.
	herdNice = 10
	// niceMax is the highest niceness, and so the lowest priority, of a process.
	niceMax = 19
	// filesReserved is the number of file descriptors that are reserved for uses other than client
	// sockets.
	filesReserved = 512
)

// herdJSON is the result of the herd scenario, in which all clients lose their node at once and
// then all call at once.
type herdJSON struct {
	Op       string          `json:"op"`
	Clients  int             `json:"clients"`
	Standby  bool            `json:"standby"`
	Profile  string          `json:"profile"`
	Leader   bool            `json:"leader"` // the killed node was the leader
	ServedUS admin.Quantiles `json:"served_us"`
	Unserved int             `json:"unserved"`
	Timeline Timeline        `json:"timeline"`
	// Arrivals counts the handshakes that the kill caused at the surviving nodes. It is nil if one
	// of them did not report its counters.
	Arrivals *arrivalsJSON `json:"arrivals,omitempty"`
	// DialsFailed is the number of the clients' dials that failed, and DialsRefused how many of
	// these a node refused.
	DialsFailed  uint64 `json:"dials_failed"`
	DialsRefused uint64 `json:"dials_refused"`
	// ClientsNice is the niceness with which the clients ran.
	ClientsNice int `json:"clients_nice"`
	// SpreadUS is the period over which the killed node had told its clients to spread their
	// reconnects.
	SpreadUS int64 `json:"spread_us"`
	// ClientCPUUS and NodeCPUUS are the CPU time of all clients and of the surviving nodes, from
	// the kill until the last client was served again.
	ClientCPUUS int64 `json:"client_cpu_us"`
	NodeCPUUS   int64 `json:"node_cpu_us"`
	// StalledUS is the longest delay of a timer in this process during the measurement. The
	// measured times may be too high by that much.
	StalledUS  int64  `json:"stalled_us"`
	Calls      int64  `json:"calls"`
	Refused    int64  `json:"refused"` // calls that returned an error
	Lost       int64  `json:"lost"`
	Duplicated int64  `json:"duplicated"`
	Why        string `json:"why,omitempty"`
	DurationUS int64  `json:"duration_us"`
}

// herdBench holds the state of one run of the herd scenario.
type herdBench struct {
	*options
	cluster   *localcluster.Cluster
	survivors *Survivors
	victim    *localcluster.Node
	out       herdJSON
}

// benchHerd connects all clients to one node, kills the node, and measures when they are served again.
func benchHerd(ctx context.Context, o *options) error {
	begun := time.Now()
	// Collect garbage less often, because the collector competes with the nodes for CPU time.
	defer debug.SetGCPercent(debug.SetGCPercent(herdGCPercent))
	if most := openFilesLimit() - filesReserved; o.clients > most {
		o.logf("%d clients instead of %d: each needs a file descriptor (ulimit -n)", most, o.clients)
		o.clients = most
	}
	f, err := o.startCluster(ctx, o.profile)
	if err != nil {
		return err
	}
	defer f.Close()
	b := &herdBench{options: o, cluster: f, survivors: NewSurvivors(o.thinkTime(o.clients, herdThinkTime))}
	b.out = herdJSON{Op: o.op, Clients: o.clients, Standby: o.standby, Profile: o.profile}
	defer b.survivors.Close()
	if err := b.prepareClients(ctx); err != nil {
		return err
	}
	load, stop := context.WithCancel(ctx)
	defer stop()
	b.survivors.Run(load)
	if err := b.cluster.WaitHealthy(ctx, healthyTimeout); err != nil {
		return err
	}
	b.killAndMeasure(ctx)
	stop()
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), herdTimeout)
	defer cancel()
	b.survivors.Finish(cleanup)
	out := &b.out
	out.Calls, out.Refused, out.Lost, out.Duplicated, out.Why = b.survivors.Calls.Load(), b.survivors.Refused.Load(), b.survivors.Lost.Load(), b.survivors.Duplicated.Load(), b.survivors.LastFailure()
	out.DurationUS = time.Since(begun).Microseconds()
	o.print(b.out, func(w io.Writer) { printHerd(w, b.out) })
	switch {
	case out.Lost+out.Duplicated+out.Refused > 0:
		return &exitError{exitViolation, errors.New("calls were lost, counted twice or refused: " + out.Why)}
	case out.Unserved > 0 || b.survivors.Unread > 0:
		return errors.New("clients were not served again in time, or their final read failed")
	}
	return nil
}

// prepareClients chooses the node to kill, lowers this process's priority, and connects the clients
// to that node.
func (b *herdBench) prepareClients(ctx context.Context) error {
	st, err := b.cluster.Status(ctx)
	if err != nil {
		return err
	}
	i := 0
	for b.victimRole != "any" && (b.cluster.Nodes[i].Name == st.Leader) != (b.victimRole == "leader") {
		if i++; i == localcluster.Size {
			return errors.New("the cluster has no leader: try again")
		}
	}
	b.victim = b.cluster.Nodes[i]
	if b.setNice != nil && b.nice > 0 {
		b.out.ClientsNice = b.nice
		if err := b.setNice(b.nice); err != nil {
			b.logf("cannot lower the clients' priority: %v", err)
			b.out.ClientsNice = 0
		}
	}
	b.logf("%d clients connect to %s", b.clients, b.victim.Name)
	return b.connectClients(ctx, i)
}

// connectClients dials all clients, each with its own socket, and opens one session per client on
// node i.
func (b *herdBench) connectClients(ctx context.Context, i int) error {
	var mu sync.Mutex
	g, dial := errgroup.WithContext(ctx)
	g.SetLimit(4 * workload.OpenersMax)
	for range b.clients {
		g.Go(func() error {
			c, err := baton.Dial(dial, baton.ClientConfig{
				Addrs: b.cluster.UserAddrs(i), PKI: b.cluster.PKI, NoStandby: !b.standby,
				RequestTimeout: workload.CallTimeout,
			})
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			b.survivors.Clients = append(b.survivors.Clients, c)
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return b.survivors.Open(ctx, b.clients, func(int) string { return b.victim.Name })
}

// killAndMeasure kills the node, makes all clients call at once, and measures until all are served
// again or herdTimeout has passed.
func (b *herdBench) killAndMeasure(ctx context.Context) {
	f, v, out := b.cluster, b.survivors, &b.out
	before, dials := fetchConnCounts(ctx, f, localcluster.Size), sumDialStats(v)
	if st, err := f.Status(ctx); err == nil {
		out.Leader = st.Leader == b.victim.Name
	}
	f.SetUnreachable(b.victim.Name, true)
	owned, _ := v.OwnedBy(b.victim.Name)
	at, cpu, nodes := time.Now(), demo.ProcessCPU(), f.CPUExcept(b.victim)
	stalls := watchStalls()
	wait, cancel := context.WithTimeout(ctx, herdTimeout)
	defer cancel()
	b.victim.Process.Kill()
	v.CallNow(owned)
	took, missing := v.WaitServed(wait, owned, at)
	cancel()
	out.ServedUS, out.Unserved, out.StalledUS = harness.HistogramOf(took).Quantiles(), missing, stalls().Microseconds()
	out.ClientCPUUS, out.NodeCPUUS = (demo.ProcessCPU() - cpu).Microseconds(), (f.CPUExcept(b.victim) - nodes).Microseconds()
	since := sumDialStats(v)
	out.DialsFailed, out.DialsRefused = since.Failed-dials.Failed, since.Refused-dials.Refused
	out.SpreadUS = before[b.victim.Name].SpreadUS
	out.Arrivals = countArrivals(before, fetchConnCounts(ctx, f, localcluster.Size-1), b.victim.Name)
	_ = f.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		all, err := a.Failovers(ctx)
		out.Timeline = FindTimeline(all, b.victim.Name, at)
		return err
	})
	out.Timeline.ServedUS = out.ServedUS.Max
}

// sumDialStats adds up the failed and refused dials of all clients.
func sumDialStats(v *Survivors) (sum baton.ClientStats) {
	for _, c := range v.Clients {
		st := c.Stats()
		sum.Failed += st.Failed
		sum.Refused += st.Refused
	}
	return sum
}

// watchStalls starts measuring how late timers fire in this process. The returned function stops
// the measurement and returns the longest delay.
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

// fetchConnCounts returns the connection counters of the reachable nodes, by name. A busy node may
// respond late, so it polls for up to ten seconds until at least want nodes have responded.
func fetchConnCounts(ctx context.Context, f *localcluster.Cluster, want int) map[string]admin.ConnCounts {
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
		if len(out) >= want {
			return out
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return out
		}
	}
}

// arrivalsJSON counts the handshakes at the surviving nodes: completed handshakes by kind,
// handshakes that a limit refused, and handshakes that overflowed QUIC's accept queue. WaitingMost
// is the most handshakes that were queued for a processor at one node, and WaitingMax is that
// queue's capacity.
type arrivalsJSON struct {
	Full        uint64 `json:"full"`
	Resumed     uint64 `json:"resumed"`
	ZeroRTT     uint64 `json:"zero_rtt"`
	Refused     uint64 `json:"refused"`
	Overflown   uint64 `json:"overflown"`
	WaitingMost int    `json:"waiting_most"`
	WaitingMax  int    `json:"waiting_max"`
}

// countArrivals returns the growth of the counters from before to after, summed over all nodes
// except the node named but. It returns nil if a node's counters are missing.
func countArrivals(before, after map[string]admin.ConnCounts, but string) *arrivalsJSON {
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
	fmt.Fprintf(
		w,
		"%d clients lost their node, %s, at once, standby %v, profile %s: served again after %s p50, %s p99, %s at most; %d were not\n",
		out.Clients,
		role,
		out.Standby,
		out.Profile,
		demo.FormatMicros(out.ServedUS.P50),
		demo.FormatMicros(out.ServedUS.P99),
		demo.FormatMicros(out.ServedUS.Max),
		out.Unserved,
	)
	fmt.Fprintln(w, out.Timeline)
	fmt.Fprintf(w, "their reconnects were spread over %s", demo.FormatMicros(out.SpreadUS))
	if a := out.Arrivals; a != nil {
		n := a.Full + a.Resumed + a.ZeroRTT
		fmt.Fprintf(
			w,
			": %d handshakes at the others (%.2f a client), %d full, %d resumed, %d with 0-RTT; %d more turned away, %d by the accept queue; %d waited for a processor at most, of %d that may",
			n,
			float64(n)/float64(out.Clients),
			a.Full,
			a.Resumed,
			a.ZeroRTT,
			a.Refused,
			a.Overflown,
			a.WaitingMost,
			a.WaitingMax,
		)
	}
	fmt.Fprintf(
		w,
		"\n%d of their dials failed, %d of them turned away; processor time: clients %s (niceness %d), nodes %s; this process was late by %s at worst\n",
		out.DialsFailed,
		out.DialsRefused,
		demo.FormatMicros(out.ClientCPUUS),
		out.ClientsNice,
		demo.FormatMicros(out.NodeCPUUS),
		demo.FormatMicros(out.StalledUS),
	)
	fmt.Fprintf(w, "%d calls: %d lost, %d counted twice, %d refused\n", out.Calls, out.Lost, out.Duplicated, out.Refused)
}

// openFilesLimit returns how many file descriptors this process may have open.
func openFilesLimit() int {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return 1024
	}
	return int(min(r.Cur, 1<<20))
}
