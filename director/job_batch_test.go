package director

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

func isBatchBegin(c *wire.Command) bool { return c.GetBegin().GetSessions() > 0 }

func isSingleBegin(c *wire.Command) bool { return c.GetBegin().GetSession() != "" }

// batchWorld has attached sessions on n1, all of which can move in batches.
func batchWorld(t *testing.T, sessions int) *world {
	w := newWorld(t, "n1", "n2", "n3")
	for i := range sessions {
		w.open(fmt.Sprintf("s%04d", i), "n1", true)
	}
	w.batchable = func(string) bool { return true }
	return w
}

// batchPivot returns the pivot that a source would cause for a batch.
func (w *world) batchPivot(req *wire.SendSessionReq) *wire.CommitPivot {
	id := req.GetMigration().GetId()
	pivot := &wire.CommitPivot{Migration: id, Digest: 1, Attested: id}
	for _, planned := range req.GetBatch() {
		if session := planned.GetSession(); w.leavesBatch == nil || !w.leavesBatch(session) {
			pivot.Batch = append(
				pivot.Batch,
				&wire.BatchedPivot{Session: session, Epoch: planned.GetEpoch(), Change: w.row(session).GetChange()},
			)
		}
	}
	return pivot
}

func (w *world) expectMigrations(batchesMax, singles int) {
	w.t.Helper()
	gotBatches, _ := w.proposed(isBatchBegin)
	gotSingles, _ := w.proposed(isSingleBegin)
	if gotBatches > batchesMax || gotSingles != singles {
		w.t.Errorf("%d batches and %d single moves, want at most %d and %d", gotBatches, gotSingles, batchesMax, singles)
	}
}

func TestDrainMovesAttachedSessionsInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := batchWorld(t, 1200)
		_, end := w.director()
		defer end()
		w.expect(w.over(w.startDrain("n1").GetId()), jobDone, 1200)
		w.expectMigrations(12, 0)
		if owned := w.owned(); owned["n2"] < 450 || owned["n3"] < 450 {
			t.Errorf("uneven: %v", owned)
		}
	})
}

// H11: sessions that the source keeps out of a batch, or that leave it, move alone.
func TestSessionsThatLeaveABatchMoveAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := batchWorld(t, 200)
		w.batchable = func(id string) bool { return !strings.HasSuffix(id, "1") }
		w.leavesBatch = func(id string) bool { return strings.HasSuffix(id, "2") }
		_, end := w.director()
		defer end()
		j := w.over(w.startDrain("n1").GetId())
		w.expect(j, jobDone, 200)
		w.expectMigrations(2, 40)
		if j.GetAborted() > 0 {
			t.Errorf("%v", j)
		}
	})
}

func TestBatchesAreConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := batchWorld(t, 100)
		w.batchable = func(id string) bool { return id != "s0002" }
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

// A drain ends even if no batch ever moves.
func TestFailedBatchesAreNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := batchWorld(t, 100)
		w.leavesBatch = func(string) bool { return true }
		_, end := w.director()
		defer end()
		w.expect(w.over(w.startDrain("n1").GetId()), jobDone, 100)
		w.expectMigrations(2, 100)
	})
}

// H7
func TestNextDirectorEndsABatch(t *testing.T) {
	for _, call := range []string{"invite", "send+"} {
		synctest.Test(t, func(t *testing.T) {
			w := batchWorld(t, 100)
			var isFirst atomic.Bool
			isFirst.Store(true)
			w.set(call, func(ctx context.Context) error {
				if isFirst.Load() {
					return hang(ctx)
				}
				return nil
			})
			_, end := w.director()
			job := w.startDrain("n1").GetId()
			time.Sleep(500 * time.Millisecond)
			end()
			if len(w.active()) == 0 {
				t.Fatalf("no batch hangs in %s", call)
			}
			isFirst.Store(false)
			_, end = w.director()
			defer end()
			w.expect(w.over(job), jobDone, 100)
		})
	}
}

// The pause of a batch grows with its size, and the budget bounds that.
func TestPauseBudgetBoundsBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions, budget = 2000, 20 * time.Millisecond
		w := batchWorld(t, sessions)
		w.pause = func(frozen int) time.Duration { return 2*time.Millisecond + time.Duration(frozen)*500*time.Microsecond }
		_, end := w.director()
		defer end()
		j := w.over(w.startDrain("n1", func(c *wire.StartJob) { c.Pace = &wire.Pace{MaxPauseUs: uint64(budget.Microseconds())} }).GetId())
		w.expect(j, jobDone, sessions)
		if p99 := wire.PauseQuantile(j, 0.99); p99 > uint64(budget.Microseconds()) {
			t.Errorf("p99 %d µs, budget %v", p99, budget)
		}
		if migrations, _ := w.proposed(func(c *wire.Command) bool { return c.GetBegin() != nil }); migrations > sessions/6 {
			t.Errorf("%d migrations: the budget was not used", migrations)
		}
	})
}

func TestBatchesKeepRateAndConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := batchWorld(t, 600)
		most := 0
		w.pause = func(frozen int) time.Duration {
			most = max(most, frozen)
			return 100 * time.Millisecond
		}
		_, end := w.director()
		defer end()
		job := w.startDrain("n1", func(c *wire.StartJob) { c.Pace = &wire.Pace{Rate: 100, Concurrency: 20} }).GetId()
		time.Sleep(3 * time.Second)
		if moved := w.job(job).GetMoved(); moved > 320 {
			t.Errorf("%d moves in 3 s at 100 a second", moved)
		}
		w.expect(w.over(job), jobDone, 600)
		if most > 20 {
			t.Errorf("%d sessions were frozen at once", most)
		}
	})
}
