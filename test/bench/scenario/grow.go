package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	// growTarget is the default of --target: low, so that 24 nodes fit on two cores.
	growTarget = 50
	// restingBytes is the size of each session at rest.
	restingBytes = 50_000
	// growLimit bounds the log bytes of a write at the last size, as a multiple of the first size's.
	growLimit = 1.5
	// growCallTimeout limits one request, on a machine that has far fewer processors than nodes.
	growCallTimeout = time.Minute
)

// growSizeJSON holds the figures of one size of the cluster. Those for a write exclude the idle cost, and are
// sums over all nodes, or over all leaders.
type growSizeJSON struct {
	Cells           int     `json:"cells"`
	Nodes           int     `json:"nodes"`
	BalanceUS       int64   `json:"balance_us"`
	IdleCPU         float64 `json:"idle_cpu_ms_per_s"`        // of an average node
	IdleLeaderCPU   float64 `json:"idle_leader_cpu_ms_per_s"` // of an average leader
	IdleLeaderSent  float64 `json:"idle_leader_sent_per_s"`   // likewise, in bytes
	Writes          int64   `json:"writes"`
	WriteCPU        float64 `json:"write_cpu_ms"`
	WriteLeaderCPU  float64 `json:"write_leader_cpu_ms"`
	WriteLeaderSent float64 `json:"write_leader_sent_bytes"`
	WriteLogBytes   float64 `json:"write_log_bytes"`
	WriteSyncs      float64 `json:"write_syncs"`
	WriteDiskBytes  float64 `json:"write_disk_bytes"`
	WritesPerEntry  float64 `json:"writes_per_entry"`
	StateBytes      float64 `json:"state_bytes"`  // of the largest node
	MemoryBytes     float64 `json:"memory_bytes"` // likewise
	Elections       int     `json:"elections"`
}

// growBench holds the state of a cluster that grows by cells.
type growBench struct {
	*options
	cluster *localcluster.Cluster
	probes  []nodeProbe
	writers int // sessions that were opened in search of a writer
}

// benchGrow grows one cluster through the sizes of --cells. At each size it measures an idle period, and then a
// period in which one client in each cell writes at a fixed rate. It counts processor time, bytes and syncs, so
// a busy machine matters little.
func benchGrow(ctx context.Context, o *options) (err error) {
	g := &growBench{options: o}
	if g.cluster, err = localcluster.New(o.binary, "", 0); err != nil {
		return err
	}
	defer g.cluster.Close()
	var sizes []growSizeJSON
	for _, cells := range o.cells {
		o.logf("growing to %d nodes", cells*localcluster.Size)
		if err := g.growTo(ctx, cells); err != nil {
			return err
		}
		size := growSizeJSON{Cells: cells, Nodes: len(g.probes)}
		begun := time.Now()
		if err := g.cluster.Balance(ctx); err != nil {
			return err
		}
		size.BalanceUS = time.Since(begun).Microseconds()
		if len(sizes) == 0 {
			if err := g.openRestingSessions(ctx); err != nil {
				return err
			}
		}
		if err := g.measure(ctx, &size); err != nil {
			return err
		}
		sizes = append(sizes, size)
	}
	o.print(map[string]any{"op": o.op, "sizes": sizes}, func(w io.Writer) { g.printSizes(w, sizes) })
	if first, last := sizes[0].WriteLogBytes, sizes[len(sizes)-1].WriteLogBytes; last > growLimit*first {
		return &exitError{exitViolation, fmt.Errorf("a write causes %.0f log bytes at first, and %.0f in the end", first, last)}
	}
	return nil
}

// growTo starts cells one at a time until the cluster has the given number.
func (g *growBench) growTo(ctx context.Context, cells int) error {
	for have := len(g.probes) / localcluster.Size; have < cells; have++ {
		if have > 0 {
			if _, err := g.cluster.AddCell(fmt.Sprintf("c%d", have)); err != nil {
				return err
			}
		}
		ports, err := localcluster.FindPorts(0)
		if err != nil {
			return err
		}
		for i, n := range g.cluster.Nodes[len(g.probes):] {
			http := localcluster.HostPort(ports[i].Mgmt)
			n.Args = append(n.Args, "--http", http, "--profile", g.profile, "--set", "spread=off")
			g.probes = append(g.probes, nodeProbe{n, http})
		}
		if err := g.cluster.Run(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (g *growBench) dial(ctx context.Context, addrs ...string) (*baton.Client, error) {
	return baton.Dial(ctx, baton.ClientConfig{Addrs: addrs, PKI: g.cluster.PKI, RequestTimeout: growCallTimeout, NoStandby: true})
}

// openRestingSessions leaves --sessions without a client in the cluster, which later cells share.
func (g *growBench) openRestingSessions(ctx context.Context) error {
	client, err := g.dial(ctx, g.cluster.UserAddrs(0)...)
	if err != nil {
		return err
	}
	defer client.Close()
	value := bytes.Repeat([]byte{'r'}, restingBytes)
	for i := range g.sessionCount {
		s, err := client.Open(ctx, baton.OpenOptions{ID: fmt.Sprintf("resting-%d", i), TTL: 24 * time.Hour})
		if err == nil {
			_, err = s.Put(ctx, "k", value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// openWriter opens a session that a follower of the cell owns, so that a write takes the same path at each size.
// It tries ids until one has a slot of that cell.
func (g *growBench) openWriter(ctx context.Context, client *baton.Client, follower string) (*baton.Session, error) {
	for range 100 * len(g.probes) {
		g.writers++
		s, err := client.Open(ctx, baton.OpenOptions{ID: fmt.Sprintf("writer-%d", g.writers), Node: follower})
		if err != nil || s.Owner().Name == follower {
			return s, err
		}
		if err := s.Destroy(ctx); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("no session was opened on node %s", follower)
}

// measure fills in the figures of the current size.
func (g *growBench) measure(ctx context.Context, out *growSizeJSON) error {
	var cells admin.CellsStatus
	if err := g.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		cells, err = a.Cells(ctx)
		return err
	}); err != nil {
		return err
	}
	var sessions []*baton.Session
	for _, cell := range cells.Cells {
		follower := g.cluster.Node(cell.Nodes[slices.IndexFunc(cell.Nodes, func(name string) bool { return name != cell.Leader })])
		client, err := g.dial(ctx, follower.User)
		if err != nil {
			return err
		}
		defer client.Close()
		s, err := g.openWriter(ctx, client, follower.Name)
		if err != nil {
			return err
		}
		sessions = append(sessions, s)
	}
	var writes atomic.Int64
	idle, err := g.observe(ctx, &writes)
	if err != nil {
		return err
	}
	value := g.makeValue()
	// Each write is one log entry.
	writers := harness.Load{Clients: len(sessions), Rate: g.target * len(sessions), Do: func(ctx context.Context, i int) error {
		_, err := sessions[i].Put(ctx, "k", value)
		writes.Add(1)
		return err
	}}
	var busy period
	if _, err := writers.Run(ctx, func(ctx context.Context) (err error) {
		busy, err = g.observe(ctx, &writes)
		return err
	}); err != nil {
		return err
	}
	if busy.writes == 0 {
		return errors.New("no write succeeded within --duration")
	}
	out.summarize(idle, busy)
	return nil
}

// period holds the nodes' counters at both ends of a measurement, and the writes in between.
type period struct {
	from, to []nodeSample
	writes   int64
	seconds  float64
}

// rate returns how fast a counter of node i rose, per second.
func (p period) rate(i int, counter string) float64 {
	return (p.to[i].values[counter] - p.from[i].values[counter]) / p.to[i].at.Sub(p.from[i].at).Seconds()
}

// observe lets the cluster settle for a quarter of --duration, and then measures for --duration.
func (g *growBench) observe(ctx context.Context, writes *atomic.Int64) (p period, err error) {
	sampleAfter := func(d time.Duration) ([]nodeSample, error) {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
		return sampleNodes(ctx, g.probes)
	}
	if p.from, err = sampleAfter(g.duration / 4); err != nil {
		return p, err
	}
	begun, before := time.Now(), writes.Load()
	p.to, err = sampleAfter(g.duration)
	p.writes, p.seconds = writes.Load()-before, time.Since(begun).Seconds()
	return p, err
}

func (s *growSizeJSON) summarize(idle, busy period) {
	s.Writes = busy.writes
	var entries float64
	for i, last := range busy.to {
		perWrite := func(counter string) float64 {
			return (busy.rate(i, counter) - idle.rate(i, counter)) * busy.seconds / float64(busy.writes)
		}
		s.IdleCPU += idle.rate(i, counterCPU) / float64(s.Nodes)
		s.WriteCPU += perWrite(counterCPU)
		s.WriteLogBytes += perWrite("baton_log_bytes_total")
		s.WriteSyncs += perWrite("baton_log_writes_total")
		s.WriteDiskBytes += perWrite(counterDisk)
		entries += perWrite("baton_log_entries_total")
		s.StateBytes = max(s.StateBytes, last.values[`baton_disk_budget_bytes{what="used"}`])
		s.MemoryBytes = max(s.MemoryBytes, last.values[gaugeMemory]*1024)
		if last.values["baton_raft_leader"] == 1 {
			s.IdleLeaderCPU += idle.rate(i, counterCPU) / float64(s.Cells)
			s.IdleLeaderSent += idle.rate(i, counterSent) / float64(s.Cells)
			s.WriteLeaderCPU += perWrite(counterCPU)
			s.WriteLeaderSent += perWrite(counterSent)
			s.Elections += int(last.values["baton_raft_term"] - idle.from[i].values["baton_raft_term"])
		}
	}
	if entries > 0 {
		s.WritesPerEntry = 1 / entries
	}
}

func (g *growBench) printSizes(w io.Writer, sizes []growSizeJSON) {
	fmt.Fprintf(w, "%d writes a second of %d bytes in each cell; %d MB of sessions at rest. Per write: the idle cost is subtracted.\n",
		g.target, g.valueBytes, g.sessionCount*restingBytes/1e6)
	fmt.Fprintln(
		w,
		"            | idle: ms/s    kB/s | per write: ms of processor  leader    log  syncs    disk  writes | largest node, MB |           balance",
	)
	fmt.Fprintln(
		w,
		"cells nodes | node leader leader |                all  leader  sent B  all B    all   all B  /entry |   state   memory | elections       s",
	)
	for _, s := range sizes {
		fmt.Fprintf(
			w,
			"%5d %5d | %4.1f %6.1f %6.1f | %18.2f %7.2f %7.0f %6.0f %6.1f %7.0f %7.2f | %7.1f %8.0f | %9d %7.1f\n",
			s.Cells,
			s.Nodes,
			s.IdleCPU,
			s.IdleLeaderCPU,
			s.IdleLeaderSent/1e3,
			s.WriteCPU,
			s.WriteLeaderCPU,
			s.WriteLeaderSent,
			s.WriteLogBytes,
			s.WriteSyncs,
			s.WriteDiskBytes,
			s.WritesPerEntry,
			s.StateBytes/1e6,
			s.MemoryBytes/1e6,
			s.Elections,
			float64(s.BalanceUS)/1e6,
		)
	}
}
