package director

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func isIdleBatch(c *wire.Command) bool { return c.GetMoveIdle() != nil }

// idleWorld is drainWorld in which the sessions without a client are idle, unless their id ends in 99.
func idleWorld(t *testing.T, sessions int) *world {
	w := drainWorld(t, sessions)
	w.idle = func(id string) bool { return !strings.HasSuffix(id, "99") }
	return w
}

func TestDrainMovesIdleSessionsInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := idleWorld(t, 1200)
		_, end := w.director()
		defer end()
		w.expect(w.over(w.startDrain("n1").GetId()), jobDone, 1200)
		batches, _ := w.proposed(isIdleBatch)
		migrations, _ := w.proposed(func(c *wire.Command) bool { return c.GetBegin() != nil })
		if batches > 2 || migrations != 600+12 {
			t.Errorf("%d batches and %d migrations", batches, migrations)
		}
		w.view(func(s *state.Reader) {
			if owned := s.Counts().Owned; owned["n2"] < 450 || owned["n3"] < 450 {
				t.Errorf("uneven: %v", owned)
			}
		})
	})
}

func TestIdleBatchesAreConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := idleWorld(t, 100)
		var mu sync.Mutex
		offers := map[string]int{}
		w.say = func(worker string, o *wire.MoveOffer) Confirmation {
			mu.Lock()
			defer mu.Unlock()
			if worker != "n1" {
				return Accept()
			}
			offers[o.GetSession()]++
			if o.GetSession() == "s0001" && offers["s0001"] == 1 {
				return Defer("busy", 10*time.Second)
			}
			return Accept()
		}
		_, end := w.director()
		defer end()
		job := w.startDrain("n1").GetId()
		time.Sleep(9 * time.Second)
		if j := w.job(job); j.GetMoved() != 99 || w.row("s0001").GetOwner().GetWorker() != "n1" {
			t.Errorf("during the deferral: %v", j)
		}
		w.expect(w.over(job), jobDone, 100)
		for id, n := range offers {
			if n != 1 && id != "s0001" {
				t.Errorf("%s was offered %d times", id, n)
			}
		}
	})
}

func TestIdleBatchesKeepTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := idleWorld(t, 200)
		_, end := w.director()
		defer end()
		job := w.startDrain("n1", func(c *wire.StartJob) { c.Pace = &wire.Pace{Rate: 20} }).GetId()
		time.Sleep(8 * time.Second)
		if moved := w.job(job).GetMoved(); moved < 140 || moved > 165 {
			t.Errorf("%d moves in 8 s at 20 a second", moved)
		}
		w.expect(w.over(job), jobDone, 200)
	})
}

func TestFailedIdleBatchIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := idleWorld(t, 50)
		w.set("idle", func(context.Context) error { return errors.New("connection lost") })
		_, end := w.director()
		defer end()
		job := w.startDrain("n1").GetId()
		time.Sleep(3 * time.Second)
		w.set("idle", nil)
		w.expect(w.over(job), jobDone, 50)
		if batches, _ := w.proposed(isIdleBatch); batches != 1 {
			t.Errorf("%d batches", batches)
		}
	})
}

func TestSearchForIdleSessionsIsPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := drainWorld(t, 2*wire.IdleBatchMax) // none is idle
		w.say = func(string, *wire.MoveOffer) Confirmation { return Defer("busy", time.Minute) }
		d, end := w.director()
		defer end()
		job := w.startDrain("n1").GetId()
		time.Sleep(time.Second) // the source has been asked about all of them
		const periods = 10
		r, cursor, pages := d.cur.Load(), "", 0
		for range periods * scansPerPeriod {
			d.RequestScan()
			time.Sleep(r.cfg.ScanEvery / scansPerPeriod)
			synctest.Wait()
			r.mu.Lock()
			if next := r.jobs.runs[job].idle.cursor; next != cursor && next != "" {
				cursor, pages = next, pages+1
			}
			r.mu.Unlock()
		}
		if limit := periods*r.cfg.AssignBatch/wire.IdleBatchMax + 2; pages < 2 || pages > limit {
			t.Errorf("%d pages were read, want 2 to %d", pages, limit)
		}
	})
}
