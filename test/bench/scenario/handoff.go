package main

import (
	"context"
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

// handoffClients is the default of --clients. A handoff then moves about two sessions.
const handoffClients = 32

// handoffJSON holds the latencies of the calls that were answered by a new owner.
type handoffJSON struct {
	Op       string          `json:"op"`
	WithinUS admin.Quantiles `json:"within_us"`
	AcrossUS admin.Quantiles `json:"across_us"`
	Moves    [2]int          `json:"moves"` // within a cell, and across cells
}

// handoffBench compares the pauses of moves across cells with those of moves within a cell, under the same load.
type handoffBench struct {
	crossesCells   atomic.Bool // the current moves
	within, across harness.Histogram
}

func benchHandoff(ctx context.Context, o *options) error {
	cluster, err := o.startCluster(ctx, o.profile)
	if err != nil {
		return err
	}
	defer cluster.Close()
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: cluster.UserAddrs(0), PKI: cluster.PKI})
	if err != nil {
		return err
	}
	defer client.Close()
	var b handoffBench
	var sessions []*baton.Session
	var ids []string
	for i := range o.clients {
		s, err := client.Open(ctx, baton.OpenOptions{ID: fmt.Sprint("handoff-", i)})
		if err != nil {
			return err
		}
		ids = append(ids, s.ID())
		sessions = append(sessions, s)
	}
	value := o.makeValue()
	callers := harness.Load{Clients: len(sessions), Do: func(ctx context.Context, i int) error { return b.call(ctx, sessions[i], value) }}
	if _, err := callers.Run(ctx, func(ctx context.Context) error { return b.moveAll(ctx, cluster, ids) }); err != nil {
		return err
	}
	out := handoffJSON{o.op, b.within.Quantiles(), b.across.Quantiles(), [2]int{b.within.Count(), b.across.Count()}}
	o.print(out, func(w io.Writer) {
		fmt.Fprintf(w, "%d callers without a break; pauses in ms\n", o.clients)
		for i, q := range []admin.Quantiles{out.WithinUS, out.AcrossUS} {
			fmt.Fprintf(
				w,
				"%-14s %4d moves   median %6.1f   p99 %6.1f\n",
				[]string{"within a cell", "across cells"}[i],
				out.Moves[i],
				float64(q.P50)/1e3,
				float64(q.P99)/1e3,
			)
		}
	})
	return nil
}

// call writes once, and records the latency if a move has crossed the call.
func (b *handoffBench) call(ctx context.Context, s *baton.Session, value []byte) error {
	epoch := s.Epoch()
	begun := time.Now()
	_, err := s.Put(ctx, "k", value)
	switch {
	case err != nil || s.Epoch() == epoch:
	case b.crossesCells.Load():
		b.across.Record(time.Since(begun))
	default:
		b.within.Record(time.Since(begun))
	}
	return err
}

// moveAll adds a cell, moves each session within its cell, and removes the cell again.
func (b *handoffBench) moveAll(ctx context.Context, cluster *localcluster.Cluster, ids []string) error {
	const cell = "second"
	if _, err := cluster.AddCell(cell); err != nil {
		return err
	}
	b.crossesCells.Store(true)
	if err := cluster.Run(ctx); err != nil {
		return err
	}
	if err := cluster.Balance(ctx); err != nil {
		return err
	}
	return cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		b.crossesCells.Store(false)
		for _, id := range ids {
			if _, err := a.Migrate(ctx, admin.MigrateRequest{Session: id}); err != nil {
				return err
			}
		}
		b.crossesCells.Store(true)
		for err := a.RemoveCell(ctx, cell); ; time.Sleep(100 * time.Millisecond) {
			var st admin.CellsStatus
			if err == nil {
				st, err = a.Cells(ctx)
			}
			if err != nil || !slices.ContainsFunc(st.Cells, func(c admin.CellStatus) bool { return c.Name == cell }) {
				return err
			}
		}
	})
}
