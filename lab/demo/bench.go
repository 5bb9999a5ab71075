package demo

import (
	"bytes"
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
)

// BenchOptions configure Bench.
type BenchOptions struct {
	Op         string        // put, get, mixed or echo
	Cluster    Target        // with Self, only its Timeout and Identity are used
	Self       bool          // start three nodes on this machine for the benchmark
	Clients    int           // number of sessions, each with one call in flight
	Conns      int           // number of connections that the sessions share
	ValueBytes int           // size of the values
	Duration   time.Duration // length of the measurement
	LedgerFile string        // if set, all operations are written to this file, and the sessions stay open
	Confirmed  bool          // use confirmed reads instead of reads under a lease
	Rate       int           // calls per second of all clients together; 0 means unlimited
	Seed       uint64        // seed of the mix of operations; 0 selects a random seed
	Logf       Logf
}

// Limits of the options of a benchmark.
const (
	ClientsMax    = 100_000
	ValueBytesMax = 512 << 10
	RateMax       = 1_000_000
)

const (
	// Latencies are recorded from 1 µs to a minute, with three significant digits.
	latencyMinUS, latencyMaxUS, latencyDigits = 1, 60_000_000, 3
	// mixedReads is the number of reads in ten operations of the mixed benchmark.
	mixedReads = 8
	methodEcho = "echo"
)

// Latency holds latency quantiles in microseconds.
type Latency struct {
	P50 int64 `json:"p50"`
	P90 int64 `json:"p90"`
	P99 int64 `json:"p99"`
	Max int64 `json:"max"`
}

// BenchResult is the result of Bench.
type BenchResult struct {
	Op         string  `json:"op"`
	Clients    int     `json:"clients"`
	Conns      int     `json:"conns"`
	ValueBytes int     `json:"value_bytes"`
	Ops        int64   `json:"ops"`
	OpsPerS    float64 `json:"ops_per_s"`
	LatencyUS  Latency `json:"latency_us"`
	Errors     int64   `json:"errors"`
	// Leased is the number of reads that were served under a lease.
	Leased     int64 `json:"leased"`
	DurationUS int64 `json:"duration_us"`
	// MinutesP99US is the p99 latency of each minute of the run. It is empty for a run of a minute
	// or less.
	MinutesP99US []int64 `json:"minutes_p99_us"`
	// Target is the requested number of calls per second; 0 means unlimited.
	Target int    `json:"target"`
	Seed   uint64 `json:"seed"`
	// CPUS is the CPU time in seconds of this process and, with Self, of the three nodes over their
	// whole lifetime.
	CPUS float64 `json:"cpu_s"`
	// Batch shows how many commands the leader's log entries have carried since the leader started.
	Batch admin.Batch `json:"batch"`
}

// bencher holds the state of one run of Bench.
type bencher struct {
	BenchOptions
	sessions []*baton.Session
	ledger   *checker.Ledger // nil without LedgerFile
	value    []byte

	mu     sync.Mutex
	hist   *hdrhistogram.Histogram
	errors int64
	// minutes has a latency histogram for each minute of the run.
	minutes []*hdrhistogram.Histogram
	leased  int64
}

func newBencher(o BenchOptions) *bencher {
	return &bencher{
		BenchOptions: o, value: bytes.Repeat([]byte{'v'}, o.ValueBytes),
		hist: hdrhistogram.New(latencyMinUS, latencyMaxUS, latencyDigits),
	}
}

// Bench measures the throughput and latency of one operation.
func Bench(ctx context.Context, o BenchOptions) (out BenchResult, err error) {
	before := ProcessCPU()
	if o.Seed == 0 {
		o.Seed = rand.Uint64N(1<<32) + 1
	}
	var local *localcluster.Cluster
	if o.Self {
		if local, err = localcluster.New("", "", 0); err != nil {
			return out, LocalError{err}
		}
		defer local.Close()
		local.UseKV()
		local.KeepPlacement()
		o.Logf("starting three nodes")
		if err := local.Run(ctx); err != nil {
			return out, LocalError{err}
		}
		o.Cluster.UseLocal(local)
	}
	if out, err = newBencher(o).measure(ctx); err != nil {
		return out, err
	}
	cpu := ProcessCPU() - before
	if local != nil {
		local.Stop(false)
		cpu += local.CPU()
	}
	out.CPUS = cpu.Seconds()
	return out, nil
}

// measure opens the sessions, runs the load on them, and saves the ledger.
func (b *bencher) measure(ctx context.Context) (out BenchResult, err error) {
	if b.LedgerFile != "" {
		b.ledger = checker.NewLedger()
	}
	b.Logf("opening %d sessions", b.Clients)
	pool, err := OpenPool(ctx, b.Cluster, PoolOptions{Sessions: b.Clients, Conns: b.Conns, Ledger: b.ledger, Keep: b.ledger != nil})
	if err != nil {
		return out, err
	}
	defer pool.Close()
	b.sessions = pool.Sessions
	if b.Op == "get" {
		if err := b.writeValues(ctx); err != nil {
			return out, err
		}
	}
	b.Logf("%s for %s", b.Op, b.Duration)
	out = b.buildResult(b.runClients(ctx))
	pool.Close()
	out.Batch = fetchLeaderBatch(ctx, b.Cluster)
	if b.ledger != nil {
		if err := b.ledger.Save(b.LedgerFile); err != nil {
			return out, LocalError{err}
		}
	}
	return out, nil
}

// writeValues gives each session the value that the get benchmark reads.
func (b *bencher) writeValues(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4 * workload.OpenersMax)
	for _, s := range b.sessions {
		g.Go(func() error {
			_, err := s.Put(ctx, checker.KeyRegister, append(checker.EncodeVersion(0, 0), b.value...))
			return err
		})
	}
	return g.Wait()
}

// runClients runs all clients for the benchmark's duration, and returns the time that this took.
func (b *bencher) runClients(ctx context.Context) time.Duration {
	begun := time.Now()
	end := begun.Add(b.Duration)
	var wg sync.WaitGroup
	for i, s := range b.sessions {
		wg.Go(func() {
			b.runClient(ctx, s, begun, end, NewCallPacer(begun, b.Rate, len(b.sessions), i), rand.New(rand.NewPCG(b.Seed, uint64(i))))
		})
	}
	wg.Wait()
	return time.Since(begun)
}

// runClient calls one session, one call at a time, until end, and records the latencies.
func (b *bencher) runClient(ctx context.Context, s *baton.Session, begun, end time.Time, pace CallPacer, rng *rand.Rand) {
	hist := hdrhistogram.New(latencyMinUS, latencyMaxUS, latencyDigits)
	var failed, version, leased int64
	minute := 0
	for {
		start, ok := pace.Next(ctx, end)
		if !ok {
			break
		}
		if now := int(start.Sub(begun) / time.Minute); now != minute {
			b.mergeLatencies(minute, hist)
			hist.Reset()
			minute = now
		}
		op := b.Op
		if op == "mixed" {
			op = "put"
			if rng.IntN(10) < mixedReads {
				op = "get"
			}
		}
		if op == "put" {
			version++
		}
		r, err := b.callOnce(ctx, s, op, version)
		if r.Leased {
			leased++
		}
		_ = hist.RecordValue(min(latencyMaxUS, max(latencyMinUS, time.Since(start).Microseconds())))
		if err != nil {
			failed++
			if workload.IsPermanent(err) {
				break
			}
		}
	}
	b.mergeLatencies(minute, hist)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.errors += failed
	b.leased += leased
}

// callOnce performs one operation on s, and records it in the ledger if there is one.
func (b *bencher) callOnce(ctx context.Context, s *baton.Session, op string, version int64) (r baton.Reply, err error) {
	var kind string
	var call func() (int64, baton.Reply, error)
	switch op {
	case "put":
		kind = checker.KindPut
		call = func() (int64, baton.Reply, error) {
			r, err := s.Put(ctx, checker.KeyRegister, append(checker.EncodeVersion(version, 0), b.value...))
			return version, r, err
		}
	case "get":
		kind = checker.KindGet
		call = func() (int64, baton.Reply, error) {
			var v int64
			v, r, err = checker.ReadVersion(ctx, s, checker.KeyRegister, b.queryOptions()...)
			return v, r, err
		}
	default:
		return s.Query(ctx, methodEcho, b.value, b.queryOptions()...)
	}
	if b.ledger != nil {
		err = b.ledger.RunAndRecord(s.ID(), kind, call)
		return r, err
	}
	_, r, err = call()
	return r, err
}

func (b *bencher) buildResult(took time.Duration) BenchResult {
	ops := b.hist.TotalCount() - b.errors
	return BenchResult{
		Op:           b.Op,
		Clients:      b.Clients,
		Conns:        b.Conns,
		ValueBytes:   b.ValueBytes,
		Ops:          ops,
		OpsPerS:      float64(ops) / took.Seconds(),
		Errors:       b.errors,
		Leased:       b.leased,
		DurationUS:   took.Microseconds(),
		Target:       b.Rate,
		Seed:         b.Seed,
		MinutesP99US: b.minutesP99(),
		LatencyUS:    Latency{b.hist.ValueAtQuantile(50), b.hist.ValueAtQuantile(90), b.hist.ValueAtQuantile(99), b.hist.Max()},
	}
}

// fetchLeaderBatch returns the leader's histogram of commands per log entry. It is empty if the
// request fails.
func fetchLeaderBatch(ctx context.Context, t Target) admin.Batch {
	var out admin.Batch
	_ = t.CallAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		st, err := a.Status(ctx)
		for _, n := range st.Nodes {
			if n.Name == st.Leader {
				out = n.Batch
			}
		}
		return err
	})
	out.Histogram = nonNil(out.Histogram)
	return out
}

func (b *bencher) queryOptions() []baton.QueryOption {
	if b.Confirmed {
		return []baton.QueryOption{baton.Confirmed}
	}
	return nil
}
