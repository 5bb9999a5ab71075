package director

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// spreading is a world with a director and a spreader.
type spreading struct {
	*world
	leader    *Director
	unhealthy atomic.Bool
	excluded  atomic.Pointer[[]string]
}

// withSpreading runs test in a world of three workers. n1 has all sessions, and half of them are attached.
func withSpreading(t *testing.T, sessions int, test func(w *spreading)) {
	synctest.Test(t, func(t *testing.T) {
		w := &spreading{world: drainWorld(t, sessions)}
		w.excluded.Store(new([]string))
		var end func()
		w.leader, end = w.director(func(c *DirectorConfig) { c.ScanEvery = time.Second / 2 })
		defer end()
		s := NewSpreader(SpreaderConfig{
			View: w.view, Alive: w.alive, Clock: w, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler),
			Propose: func(_ context.Context, cmds ...*wire.Command) ([]*wire.Result, error) { return w.apply(cmds), nil },
			Survey: func(context.Context) ([]string, error) {
				if w.unhealthy.Load() {
					return nil, errors.New("not healthy")
				}
				return *w.excluded.Load(), nil
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { s.Run(ctx) })
		defer running.Wait()
		defer cancel()
		test(w)
	})
}

func (w *spreading) counts() (c state.Counts) {
	w.view(func(s *state.Reader) { c = s.Counts() })
	return c
}

// expectAfter lets d pass, and checks the sessions of n1, n2 and n3.
func (w *spreading) expectAfter(d time.Duration, n1, n2, n3 int) {
	w.t.Helper()
	time.Sleep(d)
	if got := w.counts().Owned; got["n1"] != n1 || got["n2"] != n2 || got["n3"] != n3 {
		w.t.Fatalf("the workers own %v, want %d, %d and %d", got, n1, n2, n3)
	}
}

func (w *spreading) jobs() (list []*wire.Job) {
	w.view(func(s *state.Reader) { list = s.Jobs(100) })
	return list
}

// restart registers a worker again, with the fields that change sets.
func (w *spreading) restart(id string, change func(*wire.RegisterWorker)) {
	c := &wire.RegisterWorker{
		Id: id, Nonce: fmt.Append(nil, id, w.at()), Predecessor: w.worker(id).GetIncarnation(),
		Place: &wire.Place{Boot: "boot", Inode: 7, Local: true},
	}
	change(c)
	w.must(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: c}})
}

func TestSpreadingEvensOutAndStops(t *testing.T) {
	withSpreading(t, 90, func(w *spreading) {
		w.expectAfter(spreadQuiet, 90, 0, 0)
		w.expectAfter(2*time.Minute, 30, 30, 30)
		jobs := w.jobs()
		if len(jobs) != 1 || jobs[0].GetMoved() != 60 || jobs[0].GetEndedUs()-jobs[0].GetBegunUs() < 59e6/spreadRateMin {
			t.Errorf("jobs %v", jobs)
		}
		if attached := w.counts().OwnedAttached; attached["n1"] != 30 {
			t.Errorf("attached sessions moved in place of idle sessions: %v", attached)
		}
	})
}

func TestSpreadingTolerance(t *testing.T) {
	withSpreading(t, 3*toleranceSessions, func(w *spreading) { w.expectAfter(time.Minute, 3*toleranceSessions, 0, 0) })
}

func TestSpreadingFollowsCapacityAndExclusions(t *testing.T) {
	withSpreading(t, 90, func(w *spreading) {
		w.restart("n2", func(c *wire.RegisterWorker) { c.Capacity = 2 })
		w.excluded.Store(&[]string{"n3"})
		w.expectAfter(time.Minute, 30, 60, 0)
	})
}

func TestSpreadingPauses(t *testing.T) {
	for name, disturb := range map[string]func(w *spreading) (end func()){
		"unhealthy": func(w *spreading) func() {
			w.unhealthy.Store(true)
			return func() { w.unhealthy.Store(false) }
		},
		"mixed versions": func(w *spreading) func() {
			w.restart("n3", func(c *wire.RegisterWorker) { c.Version = "2" })
			return func() { w.register("n3") }
		},
		"shutdown": func(w *spreading) func() {
			w.startDrain("n3", func(c *wire.StartJob) { c.UntilRegister = true })
			return func() { w.register("n3") }
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSpreading(t, 240, func(w *spreading) {
				time.Sleep(spreadQuiet + 2*spreadInterval + spreadInterval/2) // a job runs
				end := disturb(w)
				time.Sleep(3 * spreadInterval)
				before := w.counts().Owned
				time.Sleep(time.Minute)
				if now := w.counts().Owned; !maps.Equal(now, before) || now["n1"] == 240 || now["n1"] < 160 {
					t.Fatalf("the workers owned %v, and a minute later %v", before, now)
				}
				end()
				w.expectAfter(time.Minute, 80, 80, 80)
			})
		})
	}
}

// TestSpreadingLeavesRequestedMoves: sessions that an operator has put on one worker stay for an hour.
func TestSpreadingLeavesRequestedMoves(t *testing.T) {
	withSpreading(t, 60, func(w *spreading) {
		for i := range 60 {
			if _, err := w.leader.Migrate(context.Background(), request(fmt.Sprintf("s%04d", i), "n2")); err != nil {
				t.Fatal(err)
			}
		}
		w.expectAfter(5*time.Minute, 0, 60, 0)
		var b *balancer
		w.view(func(s *state.Reader) { b = newBalancer(w.view, newPlacer(s, w.alive, nil), RebalanceOptions{}) })
		if plan := planSpreading(b, map[string]string{}, time.Now().Add(requestedMoveHold), true); len(plan.Moves) != 40 {
			t.Errorf("%d moves after the hold", len(plan.Moves))
		}
	})
}

// TestSpreadingPassesOverRejectedSessions: the application keeps the sessions of the first plan.
func TestSpreadingPassesOverRejectedSessions(t *testing.T) {
	withSpreading(t, 200, func(w *spreading) {
		w.excluded.Store(&[]string{"n3"})
		w.mu.Lock()
		w.say = func(_ string, o *wire.MoveOffer) Confirmation {
			if !o.GetAttached() && o.GetSession() < "s0150" {
				return Reject("it stays")
			}
			return Accept()
		}
		w.mu.Unlock()
		time.Sleep(20 * time.Minute)
		if got := w.counts().Owned; got["n2"] < 100-100*tolerancePercent/100 || len(w.jobs()) > 6 {
			t.Errorf("after %d jobs the workers own %v", len(w.jobs()), got)
		}
	})
}
