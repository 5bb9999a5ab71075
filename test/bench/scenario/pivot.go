package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// pivotJSON is the result of the pivot scenario. PauseUS is the latency of the call that was in
// flight during a move, for a client that calls continuously. The previous call completes while the
// session freezes. The pause then consists of the transfer, the commit of the pivot, and the
// client's part: switching to the target and committing the call itself.
type pivotJSON struct {
	Op      string          `json:"op"`
	Clients int             `json:"clients"`
	Pivots  int             `json:"pivots"`
	Failed  int             `json:"failed"`
	PauseUS admin.Quantiles `json:"pause_us"`
	Parts   pivotParts      `json:"parts"`
	// OrdinaryUS is the latency of the same clients' other calls.
	OrdinaryUS admin.Quantiles `json:"ordinary_us"`
	TookUS     admin.Quantiles `json:"took_us"` // duration of whole moves
	Why        string          `json:"why,omitempty"`
	DurationUS int64           `json:"duration_us"`
}

type pivotParts struct {
	FreezeUS   admin.Quantiles `json:"freeze_us"`
	TransferUS admin.Quantiles `json:"transfer_us"`
	CommitUS   admin.Quantiles `json:"commit_us"`
	ClientUS   admin.Quantiles `json:"client_us"` // the pause minus the transfer and the commit
}

// pivotCaller calls one session continuously.
type pivotCaller struct {
	s       *baton.Session
	epoch   uint64             // of the last reply
	crossed chan time.Duration // latency of the first call that returns under a new epoch
}

// call writes once. If no move has crossed the call, it adds its latency to ordinary.
func (c *pivotCaller) call(ctx context.Context, value []byte, ordinary *harness.Histogram) error {
	begun := time.Now()
	r, err := c.s.Put(ctx, checker.KeyRegister, value)
	took := time.Since(begun)
	switch {
	case err != nil:
	case r.Epoch == c.epoch:
		ordinary.Record(took)
	default:
		c.epoch = r.Epoch
		select {
		case c.crossed <- took:
		default: // the latency from an abandoned earlier move is still unread
		}
	}
	return err
}

// pivotSample is the measurement of one move.
type pivotSample struct {
	pause time.Duration
	info  admin.MigrationInfo
	took  time.Duration
}

// benchPivot moves sessions repeatedly under load, and measures the pauses that their callers see.
func benchPivot(ctx context.Context, o *options) error {
	if o.self {
		cluster, err := o.startCluster(ctx, "local")
		if err != nil {
			return err
		}
		defer cluster.Close()
	}
	o.logf("opening %d sessions", o.clients)
	pool, err := demo.OpenPool(ctx, o.remote, demo.PoolOptions{Sessions: o.clients, Conns: o.conns})
	if err != nil {
		return err
	}
	defer pool.Close()
	o.logf("%s for %s", o.op, o.duration)
	out, err := measurePivots(ctx, o, pool.Sessions)
	if err != nil {
		return err
	}
	o.print(out, func(w io.Writer) { printPivots(w, out) })
	if out.Pivots == 0 {
		return fmt.Errorf("no session was moved: %s", out.Why)
	}
	return nil
}

// measurePivots moves the sessions in rounds, all at once in each round, while each session is
// called continuously.
func measurePivots(ctx context.Context, o *options, sessions []*baton.Session) (pivotJSON, error) {
	st, err := o.remote.FetchStatus(ctx)
	if err != nil {
		return pivotJSON{}, err
	}
	if len(st.Nodes) < 2 {
		return pivotJSON{}, errors.New("a session needs two nodes to move between")
	}
	a, err := o.remote.DialAdmin(ctx)
	if err != nil {
		return pivotJSON{}, err
	}
	defer a.Close()
	callers := make([]*pivotCaller, len(sessions))
	for i, s := range sessions {
		callers[i] = &pivotCaller{s: s, epoch: s.Epoch(), crossed: make(chan time.Duration, 1)}
	}
	value := o.makeValue()
	var ordinary harness.Histogram
	load := harness.Load{Clients: len(callers), Rate: o.target, Do: func(ctx context.Context, i int) error {
		return callers[i].call(ctx, value, &ordinary)
	}}
	var all []pivotSample
	out := pivotJSON{Op: o.op, Clients: len(callers)}
	result, err := load.Run(ctx, func(ctx context.Context) error {
		for begun := time.Now(); time.Since(begun) < o.duration && ctx.Err() == nil; {
			samples, errs := moveAllOnce(ctx, a, callers)
			all = append(all, samples...)
			for _, f := range errs {
				out.Failed++
				out.Why = f.Error()
			}
		}
		return nil
	})
	if err != nil && ctx.Err() == nil { // an interrupted run reports what it has
		return out, err
	}
	out.DurationUS = result.Took.Microseconds()
	out.OrdinaryUS = ordinary.Quantiles()
	out.summarize(all)
	return out, nil
}

// moveAllOnce moves every session once, all concurrently.
func moveAllOnce(ctx context.Context, a *admin.Client, callers []*pivotCaller) (samples []pivotSample, errs []error) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, c := range callers {
		wg.Go(func() {
			s, err := c.moveSession(ctx, a)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, err)
			} else {
				samples = append(samples, s)
			}
		})
	}
	wg.Wait()
	return samples, errs
}

// moveSession moves the session to a node that the cluster chooses, and waits for the first
// response from that node.
func (c *pivotCaller) moveSession(ctx context.Context, a *admin.Client) (pivotSample, error) {
	select {
	case <-c.crossed: // discard the latency from an abandoned earlier move
	default:
	}
	begun := time.Now()
	info, err := a.Migrate(ctx, admin.MigrateRequest{Session: c.s.ID(), Reason: "load_balancing"})
	if err != nil {
		return pivotSample{}, err
	}
	took := time.Since(begun)
	select {
	case pause := <-c.crossed:
		return pivotSample{pause, info, took}, nil
	case <-c.s.Done():
		return pivotSample{}, c.s.Err()
	case <-ctx.Done():
		return pivotSample{}, ctx.Err()
	}
}

func (out *pivotJSON) summarize(all []pivotSample) {
	out.Pivots = len(all)
	var pause, freeze, transfer, commit, client, took harness.Histogram
	for _, s := range all {
		pause.Record(s.pause)
		took.Record(s.took)
		if p := s.info.Parts; p != nil {
			freeze.Record(time.Duration(p.FreezeUS) * time.Microsecond)
			transfer.Record(time.Duration(p.TransferUS) * time.Microsecond)
			commit.Record(time.Duration(p.CommitUS) * time.Microsecond)
			client.Record(s.pause - time.Duration(p.TransferUS+p.CommitUS)*time.Microsecond)
		}
	}
	out.PauseUS = pause.Quantiles()
	out.TookUS = took.Quantiles()
	out.Parts = pivotParts{freeze.Quantiles(), transfer.Quantiles(), commit.Quantiles(), client.Quantiles()}
}

func printPivots(w io.Writer, out pivotJSON) {
	fmt.Fprintf(w, "%d pivots of %d sessions, %d at once, %d failed\n", out.Pivots, out.Clients, out.Clients, out.Failed)
	line := func(name string, q admin.Quantiles) {
		fmt.Fprintf(
			w,
			"  %-9s p50 %s, p99 %s, max %s\n",
			name,
			demo.FormatMicros(q.P50),
			demo.FormatMicros(q.P99),
			demo.FormatMicros(q.Max),
		)
	}
	line("pause", out.PauseUS)
	line("freeze", out.Parts.FreezeUS)
	line("transfer", out.Parts.TransferUS)
	line("commit", out.Parts.CommitUS)
	line("client", out.Parts.ClientUS)
	line("ordinary", out.OrdinaryUS)
	line("whole", out.TookUS)
}
