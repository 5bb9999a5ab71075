package batontest_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// listCommands returns the kinds of the commands that the log gets during f. It omits the ticks, with which the leader
// advances the log's time in any cluster.
func listCommands(c *batontest.Cluster, f func()) string {
	c.Settle()
	before := len(c.Log().Entries())
	f()
	c.Settle()
	var kinds []string
	for _, e := range c.Log().Entries()[before:] {
		for _, cmd := range e.GetCommands() {
			if cmd.GetTick() == nil {
				kinds = append(kinds, strings.TrimPrefix(fmt.Sprintf("%T", cmd.GetKind()), fmt.Sprintf("%T_", (*wire.Command)(nil))))
			}
		}
	}
	return strings.Join(kinds, " ")
}

func TestStepIsOneCommandAndWaitIsTwo(t *testing.T) {
	// Each part follows a step that takes a second. The first Write is the end of that step.
	commit := func(t *handlers.TaskCtx) error { return commitPayment(t, "paid") }
	wait := func(t *handlers.TaskCtx) error { return handlers.Sleep(t, "gate", day) }
	for name, c := range map[string]struct {
		part   func(*handlers.TaskCtx) error
		during func(*workflow)
		want   string
	}{
		"a step":   {func(*handlers.TaskCtx) error { return nil }, func(*workflow) {}, "Write"},
		"a commit": {commit, func(*workflow) {}, "Write Write"},
		"a wait":   {wait, func(f *workflow) { f.Advance(day) }, "Write Write Write"},
		"a wait and the call that resolves it": {wait, func(f *workflow) {
			batontest.Call(f.s, resolveWait, "gate")
		}, "Write Write Write Write"},
		"a wait in a session that becomes idle": {wait, func(f *workflow) {
			f.s.Leave()
			f.AdvanceWithPolls(time.Minute)
			f.Advance(day - time.Minute)
		}, "Write Write Detach Write"},
		"a wait in a session that sleeps": {wait, func(f *workflow) {
			f.s.Leave()
			f.AdvanceWithPolls(time.Minute)
			putToSleep(f.t, f.Cluster, "s", 1)
			f.Advance(day - time.Minute)
		}, "Write Write Detach Sleep Assign Write"},
	} {
		t.Run(name, func(t *testing.T) {
			code := func(f *workflow, t *handlers.TaskCtx) error {
				return cmp.Or(f.step(t, "before"), c.part(t), f.step(t, "after"))
			}
			runWorkflow(t, code, func(t *testing.T, f *workflow) {
				f.start()
				got := listCommands(f.Cluster, func() {
					f.Advance(time.Second)
					c.during(f)
				})
				if got != c.want || len(f.keys["after"]) != 1 {
					t.Errorf("the log has got %q, want %q; the steps are %q", got, c.want, f.keys)
				}
			})
		})
	}
}

func TestQuickStepsLeaveTheTimerAlone(t *testing.T) {
	code := func(_ *workflow, t *handlers.TaskCtx) error {
		for i := range 30 {
			_, err := handlers.Step(t, fmt.Sprint(i), func(context.Context, string) (int, error) {
				time.Sleep(100 * time.Millisecond)
				return i, nil
			})
			if err != nil {
				return err
			}
		}
		return handlers.Sleep(t, "gate", day)
	}
	runWorkflow(t, code, func(t *testing.T, f *workflow) {
		f.start()
		before := len(f.Log().Entries())
		f.Advance(2950 * time.Millisecond)
		var writes, renewals int
		for _, e := range f.Log().Entries()[before:] {
			for _, cmd := range e.GetCommands() {
				writes += len(cmd.GetWrite().GetCollections())
				renewals += len(cmd.GetWrite().GetTimers())
			}
		}
		if writes != 29 || renewals != 2 {
			t.Errorf("%d steps have renewed the time limit %d times, want 29 steps and a renewal in each second", writes, renewals)
		}
	})
}

func TestWaitingTasksCostNothing(t *testing.T) {
	const tasksOfSession = 10
	tasks := 100_000
	if testing.Short() {
		tasks = 1000
	}
	var attempts, requests atomic.Int64
	newMux := func() *handlers.Mux {
		mux := handlers.NewMux()
		mux.Use(func(next handlers.Invoker) handlers.Invoker {
			return func(r handlers.Request) ([]byte, error) {
				requests.Add(1)
				return next(r)
			}
		})
		task := handlers.Task(mux, "flow", func(t *handlers.TaskCtx, _ none) (none, error) {
			attempts.Add(1)
			return none{}, handlers.Sleep(t, "gate", 30*day)
		}, func(*handlers.Tx, none, error) error { return nil })
		mux.Handle("start", func(tx *handlers.Tx, _ []byte) (_ []byte, err error) {
			for i := range tasksOfSession {
				err = errors.Join(err, task.WithKey(fmt.Sprint(i)).Start(tx, none{}))
			}
			return nil, err
		})
		mux.Handle("resolve", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			return nil, task.WithKey("0").Resolve(tx, "gate", true)
		})
		return mux
	}
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		node := c.Backend()
		c.Settle()
		goroutines := runtime.NumGoroutine()
		for i := range tasks / tasksOfSession {
			id, _, err := node.OpenSession(t.Context(), server.SessionOptions{ID: fmt.Sprint("s", i), TTL: time.Hour})
			rig.Must(t, err)
			_, err = node.Call(t.Context(), id, "start", nil)
			rig.Must(t, err)
			c.Settle()
		}
		c.AdvanceWithPolls(time.Minute) // the sessions become idle
		if got := attempts.Swap(0); got != int64(tasks) {
			t.Fatalf("%d attempts have begun the waits", got)
		}
		requests.Store(0)

		commands := listCommands(c, func() {
			c.AdvanceWithPolls(time.Minute)
			c.Advance(29 * day)
		})
		if commands != "" || attempts.Load()+requests.Load() != 0 {
			t.Errorf("the waits have caused %d attempts, %d requests, and the commands %.200q", attempts.Load(), requests.Load(), commands)
		}
		// The margin is for goroutines of the runtime and of earlier tests.
		if active, more := c.CountActiveSessions(), runtime.NumGoroutine()-goroutines; active != 0 || more > 20 {
			t.Errorf("the waits hold %d active sessions and %d goroutines", active, more)
		}

		_, err := node.Call(t.Context(), "s0", "resolve", nil)
		rig.Must(t, err)
		c.Settle()
		if attempts.Load() != 1 {
			t.Errorf("%d tasks have continued, want the one that was resolved", attempts.Load())
		}
	})
}

var waitingWorkflows = flag.Int("workflows", 1000, "how many workflows wait for a service, without -short")

// Each workflow has its own session, so the cost is linear. The bound is in worker/DESIGN.md.
func TestWorkflowsThatWaitForAServiceCostLittle(t *testing.T) {
	const minutes = 15
	workflows := *waitingWorkflows
	if testing.Short() {
		workflows = 300
	}
	var isUp atomic.Bool
	returns := make(chan int64, workflows) // the second in which each workflow has reached the service
	code := func(_ *workflow, t *handlers.TaskCtx) error {
		_, err := handlers.Step(t, "charge", func(context.Context, string) (none, error) {
			if !isUp.Load() {
				return none{}, errors.New("down")
			}
			returns <- time.Now().Unix()
			return none{}, nil
		})
		return err
	}
	runWorkflow(t, code, func(t *testing.T, f *workflow) {
		for i := range workflows {
			id, _, err := f.Backend().OpenSession(t.Context(), server.SessionOptions{ID: fmt.Sprint("s", i), TTL: time.Hour})
			rig.Must(t, err)
			_, err = f.Backend().Call(t.Context(), id, "start", []byte("{}"))
			rig.Must(t, err)
			f.Settle()
		}
		f.AdvanceWithPolls(9 * time.Minute) // the pauses grow
		commands := len(strings.Fields(listCommands(f.Cluster, func() { f.AdvanceWithPolls(minutes * time.Minute) })))
		isUp.Store(true)
		f.Advance(5 * time.Minute)
		bySecond := map[int64]int{}
		for range len(returns) {
			bySecond[<-returns]++
		}
		peak := slices.Max(slices.Collect(maps.Values(bySecond)))
		t.Logf("%d workflows cost %d commands a minute, and at most %d return in one second", workflows, commands/minutes, peak)
		if commands/minutes > workflows*8/10 || peak > workflows/20 || len(f.results) != workflows {
			t.Errorf("want at most 0.8 commands for each, 5 %% in one second, and the end of all; %d have ended", len(f.results))
		}
	})
}
