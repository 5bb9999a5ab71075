package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/checker"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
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
	mu     sync.Mutex
	across bool // the current moves
	pauses [2][]int64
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
	var callers errgroup.Group
	var ids []string
	load, stop := context.WithCancel(ctx)
	defer stop()
	for i := range o.clients {
		s, err := client.Open(ctx, baton.OpenOptions{ID: fmt.Sprint("handoff-", i)})
		if err != nil {
			return err
		}
		ids = append(ids, s.ID())
		callers.Go(func() error { return b.call(ctx, load.Done(), s, o.makeValue()) })
	}
	err = b.moveAll(ctx, cluster, ids)
	stop()
	if err := errors.Join(err, callers.Wait()); err != nil {
		return err
	}
	out := handoffJSON{o.op, checker.QuantilesOf(b.pauses[0]), checker.QuantilesOf(b.pauses[1]), [2]int{len(b.pauses[0]), len(b.pauses[1])}}
	o.print(out, func(w io.Writer) {
		fmt.Fprintf(w, "%d callers without a break; pauses in ms\n", o.clients)
		for i, q := range []admin.Quantiles{out.WithinUS, out.AcrossUS} {
			fmt.Fprintf(w, "%-14s %4d moves   median %6.1f   p99 %6.1f\n", []string{"within a cell", "across cells"}[i], out.Moves[i], float64(q.P50)/1e3, float64(q.P99)/1e3)
		}
	})
	return nil
}

// call writes until stop is closed, and records the latency of each call that a move has crossed.
func (b *handoffBench) call(ctx context.Context, stop <-chan struct{}, s *baton.Session, value []byte) error {
	for epoch := s.Epoch(); ; {
		select {
		case <-stop:
			return nil
		default:
		}
		begun := time.Now()
		if _, err := s.Put(ctx, "k", value); err != nil {
			return err
		}
		if now := s.Epoch(); now != epoch {
			epoch = now
			b.record(time.Since(begun))
		}
	}
}

func (b *handoffBench) record(pause time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := 0
	if b.across {
		i = 1
	}
	b.pauses[i] = append(b.pauses[i], pause.Microseconds())
}

func (b *handoffBench) setAcross(across bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.across = across
}

// moveAll adds a cell, moves each session within its cell, and removes the cell again.
func (b *handoffBench) moveAll(ctx context.Context, cluster *localcluster.Cluster, ids []string) error {
	const cell = "second"
	if _, err := cluster.AddCell(cell); err != nil {
		return err
	}
	b.setAcross(true)
	if err := cluster.Run(ctx); err != nil {
		return err
	}
	if err := cluster.Balance(ctx); err != nil {
		return err
	}
	return cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		b.setAcross(false)
		for _, id := range ids {
			if _, err := a.Migrate(ctx, admin.MigrateRequest{Session: id}); err != nil {
				return err
			}
		}
		b.setAcross(true)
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
