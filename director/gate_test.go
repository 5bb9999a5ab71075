package director

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
)

// moveAll requests a move of each session and returns the reports once all have
// ended.
func moveAll(d *Director, sessions []string) []migrate.Report {
	reports := make([]migrate.Report, len(sessions))
	var wg sync.WaitGroup
	for i, id := range sessions {
		wg.Go(func() { reports[i], _ = d.Migrate(context.Background(), request(id, "n2")) })
	}
	wg.Wait()
	return reports
}

func gateWorld(t *testing.T, sessions int) (w *world, ids []string) {
	w = newWorld(t, "n1", "n2")
	for i := range sessions {
		id := fmt.Sprintf("s%03d", i)
		w.open(id, "n1", true)
		ids = append(ids, id)
	}
	return w, ids
}

// With many concurrent moves, only a few sessions are paused at a time, and all are
// moved.
func TestFewTransfersAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ids := gateWorld(t, 64)
		var mu sync.Mutex
		most := 0
		w.pause = func(underway int) time.Duration {
			mu.Lock()
			defer mu.Unlock()
			most = max(most, underway)
			return 20 * time.Millisecond
		}
		d, end := w.director(func(c *DirectorConfig) { c.TransfersMax = 5 })
		defer end()
		for _, r := range moveAll(d, ids) {
			if r.State != migrate.Completed {
				t.Errorf("%+v", r)
			}
		}
		if most != 5 {
			t.Errorf("%d sessions were paused at once", most)
		}
	})
}

// Slow transfers do not block other transfers, and still complete.
func TestSlowTransfersHoldUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ids := gateWorld(t, 12)
		slow := make(chan struct{})
		begun := 0
		w.set("send", func(ctx context.Context) error {
			w.mu.Lock()
			begun++
			first := begun <= 3
			w.mu.Unlock()
			if !first {
				return nil
			}
			select {
			case <-slow:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		d, end := w.director(func(c *DirectorConfig) { c.TransfersMax = 3 })
		defer end()
		var reports []migrate.Report
		all := make(chan struct{})
		go func() {
			defer close(all)
			reports = moveAll(d, ids)
		}()
		time.Sleep(time.Second)
		if n := w.owned()["n2"]; n != 9 {
			t.Errorf("%d sessions have moved beside three that take long", n)
		}
		close(slow)
		<-all
		for _, r := range reports {
			if r.State != migrate.Completed {
				t.Errorf("%+v", r)
			}
		}
	})
}

// A move that ends while its transfer is queued is not transferred and takes no slot.
func TestMoveEndsBeforeItsTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ids := gateWorld(t, 4)
		w.pause = func(int) time.Duration { return 50 * time.Millisecond }
		called := 0
		w.set("send", func(context.Context) error {
			w.mu.Lock()
			called++
			w.mu.Unlock()
			return nil
		})
		d, end := w.director(func(c *DirectorConfig) { c.TransfersMax = 1 })
		defer end()
		all := make(chan struct{})
		go func() {
			defer close(all)
			moveAll(d, ids)
		}()
		time.Sleep(30 * time.Millisecond) // one is inside, three wait
		var ended *wire.Migration
		for _, m := range w.active() {
			ended = m
			if w.waitsForTransfer(d, m.GetId()) {
				break
			}
		}
		w.must(&wire.Command{Kind: &wire.Command_Abort{Abort: &wire.AbortMigration{Migration: ended.GetId(), Reason: "test"}}})
		<-all
		if n := w.owned()["n2"]; n != 3 || called != 3 {
			t.Errorf("%d sessions have moved, after %d transfers", n, called)
		}
	})
}

// waitsForTransfer reports whether a migration is in the director's queue.
func (w *world) waitsForTransfer(d *Director, id uint64) bool {
	r := d.cur.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, q := range r.gate.queue {
		if q.m.machine.Migration().GetId() == id {
			return true
		}
	}
	return false
}
