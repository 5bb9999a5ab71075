package application

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
)

var counted = baton.TaskOutput[int]("count")

// counter is an application with one task, whose result handler writes the journal.
type counter struct {
	task handlers.TypedTask[int]

	mu   sync.Mutex
	keys []string // the idempotency key of each attempt
}

func (c *counter) register(work func(*handlers.TaskCtx, int) (string, error), options ...handlers.TaskOption) func(*handlers.Mux) {
	return func(mux *handlers.Mux) {
		c.task = handlers.Task(mux, "count", func(t *handlers.TaskCtx, n int) (string, error) {
			c.mu.Lock()
			c.keys = append(c.keys, t.IdempotencyKey())
			c.mu.Unlock()
			return work(t, n)
		}, func(tx *handlers.Tx, result string, err error) error {
			return note(tx, "%s%s %v", tx.TaskKey(), result, baton.CodeOf(err))
		}, options...)
	}
}

func (c *counter) start(n int) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) error { return c.task.Start(tx, n) }
}

// count emits the numbers below n, one in a second, with a checkpoint after every third.
func count(t *handlers.TaskCtx, n int) (string, error) {
	next := 0
	_, err := t.Resume(&next)
	for ; next < n && err == nil; next++ {
		select {
		case <-time.After(time.Second):
		case <-t.Done():
			return "", t.Err()
		}
		if err = t.Emit(next); err == nil && next%3 == 2 {
			err = t.Checkpoint(next + 1)
		}
	}
	return fmt.Sprint("counted ", n), err
}

func wantNumbers(t *testing.T, s *batontest.Session, n int) {
	t.Helper()
	got := batontest.Emitted(s, counted, "")
	if len(got) != n || !slices.IsSorted(got) || len(slices.Compact(slices.Clone(got))) != n {
		t.Errorf("the client has %d numbers, ending in %v; want the numbers below %d", len(got), got[max(len(got)-10, 0):], n)
	}
}

func TestTaskContinuesThroughMoves(t *testing.T) {
	var c counter
	run(t, c.register(count), func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, c.start(10))
		wantCode(t, a.try(s, c.start(1)), baton.CodeTaskRunning)
		for range 4 {
			a.Advance(1500 * time.Millisecond)
			a.Move("s")
			a.do(s, func(*handlers.Tx) error { return nil })
		}
		a.AwaitTasks("s")
		a.wantJournal("s", "counted 10 ok")
		wantNumbers(t, s, 10)
		if len(c.keys) != 1 {
			t.Errorf("%d attempts", len(c.keys))
		}
	})
}

func TestTaskResumesFromItsCheckpoint(t *testing.T) {
	var c counter
	run(t, c.register(count), func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, c.start(8))
		a.Advance(5500 * time.Millisecond)
		a.do(s, func(tx *handlers.Tx) error {
			var next int
			p, err := c.task.Progress(tx, &next)
			if err != nil || next != 3 || p != (handlers.TaskProgress{Running: true, Attempts: 1, Outputs: 3}) {
				t.Errorf("progress %+v, checkpoint %d, %v", p, next, err)
			}
			return nil
		})
		a.CrashOwner("s")
		wantNumbers(t, s, 3)
		a.Advance(5 * time.Second)
		a.wantJournal("s", "counted 8 ok")
		wantNumbers(t, s, 8)
		a.do(s, c.start(1))
		if len(c.keys) != 3 || c.keys[0] != c.keys[1] || c.keys[1] == c.keys[2] {
			t.Errorf("idempotency keys of two attempts and of the next task: %q", c.keys)
		}
	})
}

func TestOnlyANewCheckpointRestartsTheLimitsOfATask(t *testing.T) {
	for name, want := range map[string]struct {
		eachSecond func(t *handlers.TaskCtx, i int) error
		attempts   int
		journal    string
	}{
		"progress":        {func(t *handlers.TaskCtx, i int) error { return t.Checkpoint([]int{t.Attempt(), i}) }, 9, " ok"},
		"starts over":     {func(t *handlers.TaskCtx, i int) error { return t.Checkpoint(i) }, 3, " handler_error"},
		"same checkpoint": {func(t *handlers.TaskCtx, _ int) error { return t.Checkpoint(1) }, 3, " task_lost"},
		"output":          {func(t *handlers.TaskCtx, i int) error { return t.Emit(i) }, 3, " task_lost"},
	} {
		work := func(t *handlers.TaskCtx, seconds int) (_ string, err error) {
			for i := 0; i < seconds && err == nil; i++ {
				time.Sleep(time.Second)
				err = want.eachSecond(t, i)
			}
			if err == nil && t.Attempt() < 9 {
				err = errors.New("the source has failed")
			}
			return "", err
		}
		t.Run(name, func(t *testing.T) {
			var c counter
			run(t, c.register(work, handlers.TaskTimeout(2500*time.Millisecond), handlers.TaskAttempts(3)), func(t *testing.T, a *app) {
				a.do(a.open("s"), c.start(10))
				a.AwaitTasks("s")
				a.wantJournal("s", want.journal)
				if len(c.keys) != want.attempts {
					t.Errorf("%d attempts, want %d", len(c.keys), want.attempts)
				}
			})
		})
	}
}

// The owner notices the loss of a runner that is another node, in a session without clients.
func TestTaskWhoseRunnerIsLostAfterAMove(t *testing.T) {
	var c counter
	run(t, c.register(count), func(t *testing.T, a *app) {
		s, other := a.open("s"), a.open("other")
		for a.Owner("other") != a.Owner("s") {
			a.Move(other.ID())
		}
		a.do(s, func(tx *handlers.Tx) error { return c.task.Start(tx, 3) })
		s.Leave()
		a.Move("s")
		a.CrashOwner("other")
		a.Advance(4 * time.Second)
		a.wantJournal("s", "counted 3 ok")
	})
}

// The log refuses the reports of a cancelled attempt, also if the task has started again.
func TestCancelledTaskHasNoEffect(t *testing.T) {
	var c counter
	var proceed chan none
	errs := make([]error, 0, 2)
	run(t, c.register(func(t *handlers.TaskCtx, n int) (string, error) {
		if n == 0 {
			<-proceed
			errs = append(errs, errors.Join(t.Emit(7), t.Checkpoint(7)), context.Cause(t))
			return "cancelled", nil
		}
		return count(t, n)
	}), func(t *testing.T, a *app) {
		proceed = make(chan none)
		s := a.open("s")
		a.do(s, c.start(0))
		a.do(s, func(tx *handlers.Tx) error {
			if !c.task.Cancel(tx) || c.task.Cancel(tx) {
				t.Error("Cancel does not report whether the task was running")
			}
			return c.task.Start(tx, 2)
		})
		close(proceed)
		a.AwaitTasks("s")
		a.wantJournal("s", "counted 2 ok")
		wantNumbers(t, s, 2)
		if pushes := s.Pushes(); len(pushes) != 2 {
			t.Errorf("pushes: %+v", pushes)
		}
		for _, err := range errs {
			wantCode(t, err, baton.CodeTaskSuperseded)
		}
	})
}

func TestCancellationEndsASilentTask(t *testing.T) {
	var c counter
	var cause error
	run(t, c.register(func(t *handlers.TaskCtx, _ int) (string, error) {
		<-t.Done()
		cause = context.Cause(t)
		return "", nil
	}), func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, c.start(0))
		a.do(s, func(tx *handlers.Tx) error { return tx.Destroy() })
		a.Advance(time.Second)
		wantCode(t, cause, baton.CodeTaskSuperseded)
	})
}

// The task returns nil when its context ends, as much Go code does.
func TestTaskThatWasCutOffHasNotSucceeded(t *testing.T) {
	work := func(t *handlers.TaskCtx, n int) (string, error) {
		result, err := count(t, n)
		if t.Err() != nil {
			return "cut off", nil
		}
		return result, err
	}
	for name, cutOff := range map[string]func(*app, *counter, *batontest.Session){
		"timeout": func(a *app, _ *counter, _ *batontest.Session) { a.Advance(3 * time.Second) },
		"crash":   func(a *app, _ *counter, s *batontest.Session) { a.CrashOwner(s.ID()) },
		"cancellation": func(a *app, c *counter, s *batontest.Session) {
			a.do(s, func(tx *handlers.Tx) error {
				c.task.Cancel(tx)
				return c.task.Start(tx, 8)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			var c counter
			timeout := time.Minute
			if name == "timeout" {
				timeout = 6500 * time.Millisecond
			}
			run(t, c.register(work, handlers.TaskTimeout(timeout)), func(t *testing.T, a *app) {
				s := a.open("s")
				a.do(s, c.start(8))
				a.Advance(4500 * time.Millisecond)
				cutOff(a, &c, s)
				a.AwaitTasks("s")
				a.wantJournal("s", "counted 8 ok")
				wantNumbers(t, s, 8)
			})
		})
	}
}

func TestTaskFailures(t *testing.T) {
	for name, c := range map[string]struct {
		work     func(*handlers.TaskCtx) (string, error)
		attempts int
		journal  string
	}{
		"error":     {func(*handlers.TaskCtx) (string, error) { return "", errors.New("no") }, 3, " handler_error"},
		"permanent": {func(*handlers.TaskCtx) (string, error) { return "", handlers.Permanent(baton.AppError("no", "")) }, 1, " application_error"},
		"panic":     {func(*handlers.TaskCtx) (string, error) { panic("on purpose") }, 3, " handler_panic"},
		"timeout":   {func(t *handlers.TaskCtx) (string, error) { <-t.Done(); return "", t.Err() }, 3, " task_lost"},
		"returns nil at its timeout": {func(t *handlers.TaskCtx) (string, error) {
			<-t.Done()
			return "cut off", nil
		}, 3, " task_lost"},
		"has a total limit": {func(t *handlers.TaskCtx) (string, error) {
			ctx, cancel := context.WithTimeout(t, 90*time.Second)
			defer cancel()
			for i := range 200 {
				if err := cmp.Or(ctx.Err(), t.Checkpoint(i)); err != nil {
					return "", handlers.Permanent(err)
				}
				time.Sleep(500 * time.Millisecond)
			}
			return "unlimited", nil
		}, 1, " handler_error"},
		"ignores its context": {func(*handlers.TaskCtx) (string, error) {
			time.Sleep(time.Hour)
			return "late", nil
		}, 3, " task_lost"},
		"result too large": {func(*handlers.TaskCtx) (string, error) { return strings.Repeat("x", wire.StateBytesMax), nil }, 1, " value_too_large"},
		"second attempt": {func(t *handlers.TaskCtx) (string, error) {
			if t.Attempt() == 1 {
				return "", errors.New("not yet")
			}
			return "done", nil
		}, 2, "done ok"},
	} {
		t.Run(name, func(t *testing.T) {
			var app1 counter
			work := func(t *handlers.TaskCtx, _ int) (string, error) { return c.work(t) }
			run(t, app1.register(work, handlers.TaskAttempts(3), handlers.TaskTimeout(time.Minute)), func(t *testing.T, a *app) {
				a.do(a.open("s"), app1.start(0))
				a.Advance(2 * time.Hour)
				a.wantJournal("s", c.journal)
				if len(app1.keys) != c.attempts {
					t.Errorf("%d attempts, want %d", len(app1.keys), c.attempts)
				}
			})
		})
	}
}

func TestPermanentRefusalEndsATask(t *testing.T) {
	tooLarge := strings.Repeat("x", wire.ValueBytesMax)
	largest := tooLarge[len(`""`):]
	emit := func(t *handlers.TaskCtx) error { return t.Emit(tooLarge) }
	call := func(method string, payload []byte) func(*handlers.TaskCtx) error {
		return func(t *handlers.TaskCtx) error {
			_, err := t.Call(t, method, payload)
			return err
		}
	}
	refusedCall := func(code baton.Code) func(*handlers.TaskCtx) error {
		return func(*handlers.TaskCtx) error { return &baton.Error{Code: code} }
	}
	for name, c := range map[string]struct {
		work     func(*handlers.TaskCtx) error
		attempts int
		code     string
	}{
		"large output":     {emit, 1, "value_too_large"},
		"largest output":   {func(t *handlers.TaskCtx) error { return t.Emit(largest) }, 1, "ok"},
		"invalid output":   {func(t *handlers.TaskCtx) error { return t.Emit(func() {}) }, 1, "bad_payload"},
		"large checkpoint": {func(t *handlers.TaskCtx) error { return t.Checkpoint(tooLarge) }, 1, "value_too_large"},
		"full state":       {call("fill", []byte(largest)), 1, "state_too_large"},
		"wrapped":          {func(t *handlers.TaskCtx) error { return fmt.Errorf("step 2: %w", emit(t)) }, 1, "value_too_large"},
		"joined":           {func(t *handlers.TaskCtx) error { return errors.Join(baton.AppError("no", ""), emit(t)) }, 1, "application_error"},
		"client's error":   {refusedCall(baton.CodeBadSessionID), 1, "bad_session_id"},

		"only quoted":     {func(t *handlers.TaskCtx) error { return errors.New(emit(t).Error()) }, 3, "handler_error"},
		"own code":        {func(*handlers.TaskCtx) error { return baton.AppError("bad_request", "") }, 1, "application_error"},
		"unknown method":  {call("of the next version", nil), 3, "unknown_method"},
		"unknown session": {refusedCall(baton.CodeUnknownSession), 3, "unknown_session"},
		"full disk":       {refusedCall(baton.CodeBudgetExceeded), 3, "budget_exceeded"},
		"quota":           {refusedCall(baton.CodeQuotaExceeded), 3, "quota_exceeded"},
		"rate limit":      {refusedCall(baton.CodeTooMany), 3, "too_many"},
		"lost owner":      {refusedCall(baton.Code(wire.Code_NO_OWNER)), 3, "no_owner"},
	} {
		t.Run(name, func(t *testing.T) {
			var app1 counter
			work := func(t *handlers.TaskCtx, _ int) (string, error) { return "", c.work(t) }
			register := func(mux *handlers.Mux) {
				app1.register(work, handlers.TaskAttempts(3))(mux)
				mux.Handle("fill", func(tx *handlers.Tx, value []byte) ([]byte, error) {
					return nil, errors.Join(tx.Put("a", value), tx.Put("b", value))
				})
			}
			run(t, register, func(t *testing.T, a *app) {
				a.do(a.open("s"), app1.start(0))
				a.Advance(time.Minute)
				a.wantJournal("s", " "+c.code)
				if len(app1.keys) != c.attempts {
					t.Errorf("%d attempts, want %d", len(app1.keys), c.attempts)
				}
			})
		})
	}
}

func TestTasksWithKeysRunTogether(t *testing.T) {
	var c counter
	run(t, c.register(count), func(t *testing.T, a *app) {
		s := a.open("s")
		wantCode(t, a.try(s, func(tx *handlers.Tx) error {
			return errors.Join(c.task.Start(tx, 1), errors.New("the handler fails"))
		}), baton.CodeHandlerError)
		a.do(s, func(tx *handlers.Tx) error {
			return errors.Join(c.task.WithKey("a/ ").Start(tx, 2), c.task.WithKey("b ").Start(tx, 1))
		})
		a.Advance(2 * time.Second)
		a.wantJournal("s", "b counted 1 ok", "a/ counted 2 ok")
	})
}

func TestFastTaskLosesNoOutput(t *testing.T) {
	var c counter
	run(t, c.register(func(t *handlers.TaskCtx, n int) (_ string, err error) {
		for i := 0; i < n && err == nil; i++ {
			err = t.Emit(i)
		}
		return "", err
	}), func(t *testing.T, a *app) {
		s := a.open("s")
		stuck := make(chan none)
		defer close(stuck)
		a.Join("eve", s).OnPush(func(baton.Push) { <-stuck }) // delays the task once
		a.do(s, c.start(5000))
		a.Advance(10 * time.Second)
		wantNumbers(t, s, 5000)
	})
}
