package resources

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

func TestDefaultBudgetFitsItsMemory(t *testing.T) {
	for m := Memory(256 << 20); m <= 1<<40; m *= 2 {
		if needed := m.Needed(m.ByteBudget()); needed > uint64(m) {
			t.Errorf("%d MiB of memory get a budget that needs %d MiB", m>>20, needed>>20)
		}
	}
	if m := Memory(512 << 20); m.Needed(wire.ByteBudgetDefault) <= uint64(m) {
		t.Error("a small node has room for the budget of a large one")
	}
}

func TestLowDiskUsesUpTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var free atomic.Uint64
		s := store.New()
		propose := func(_ context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
			mu.Lock()
			defer mu.Unlock()
			results, _ := s.Apply(s.Index()+1, &wire.Entry{Commands: cmds})
			return results, nil
		}
		results, _ := propose(t.Context(),
			&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster")}}},
			&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: "w", Nonce: []byte("n")}}})
		w := &DiskWatch{
			Reserve: 1000, Free: func() (uint64, error) { return free.Load(), nil }, Propose: propose, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
			Self: func() *wire.Owner { return &wire.Owner{Worker: "w", Incarnation: results[1].GetEpoch()} },
			View: func(fn func(*store.Reader)) {
				mu.Lock()
				defer mu.Unlock()
				fn(s.Reader)
			},
		}
		free.Store(1000)
		go w.Run(t.Context())
		for _, step := range []struct {
			free, index uint64
			low         bool
		}{{1000, 1, false}, {999, 2, true}, {1200, 2, true}, {1250, 3, false}} {
			free.Store(step.free)
			time.Sleep(time.Minute)
			w.View(func(r *store.Reader) {
				if low := r.BudgetLeft() <= 0; low != step.low || r.Index() != step.index {
					t.Errorf("with %d bytes free growth is refused: %v, after %d entries; want %+v", step.free, low, r.Index(), step)
				}
			})
		}
	})
}
