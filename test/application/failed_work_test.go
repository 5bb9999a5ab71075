package application

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker"
)

// deploy fails the handlers of some kinds of request, as a build with a bug does.
type deploy struct{ broken atomic.Value }

func (d *deploy) breakKinds(kinds ...handlers.RequestKind) { d.broken.Store(kinds) }

func (d *deploy) middleware(next handlers.Invoker) handlers.Invoker {
	return func(r handlers.Request) ([]byte, error) {
		reply, err := next(r)
		kinds, _ := d.broken.Load().([]handlers.RequestKind)
		if slices.Contains(kinds, r.Kind) {
			return nil, errors.New(strings.Repeat("a bug ", 100))
		}
		return reply, err
	}
}

func (a *app) wantKept(session string, want int) {
	a.t.Helper()
	if got := a.FailedWork(session); got != want {
		a.t.Fatalf("%s keeps %d failures, want %d", session, got, want)
	}
}

func (a *app) retry(session string) {
	a.t.Helper()
	if err := a.RetryFailures(session); err != nil {
		a.t.Fatal(err)
	}
}

func registerCharge(mux *handlers.Mux) handlers.TypedTask[int] {
	return handlers.Task(mux, "charge", func(_ *handlers.TaskCtx, cents int) (string, error) { return fmt.Sprint("receipt ", cents), nil },
		func(tx *handlers.Tx, receipt string, _ error) error { return note(tx, "%s", receipt) })
}

func TestBadDeployLosesNothing(t *testing.T) {
	for _, hooks := range []bool{false, true} {
		t.Run(fmt.Sprint("hooks ", hooks), func(t *testing.T) {
			var charge handlers.TypedTask[int]
			d, keys := &deploy{}, &keyLog{}
			run(t, func(mux *handlers.Mux) {
				mux.Use(keys.middleware, d.middleware)
				charge = registerCharge(mux)
				mux.OnAlarm(func(tx *handlers.Tx, name string, payload []byte) error { return note(tx, "%s%s", name, payload) })
				if hooks {
					mux.OnAlarmFailure(func(tx *handlers.Tx, _ string, _ []byte, _ error) error { return note(tx, "hook") })
				}
			}, func(t *testing.T, a *app) {
				d.breakKinds(handlers.KindTaskResult, handlers.KindAlarm, handlers.KindAlarmFailure)
				s := a.open("s")
				a.do(s, func(tx *handlers.Tx) error { return errors.Join(charge.Start(tx, 9), setAlarm(time.Minute)(tx)) })
				a.Advance(10 * time.Minute)
				wantCode(t, a.try(s, func(tx *handlers.Tx) error { return charge.Start(tx, 9) }), baton.CodeTaskRunning)
				s.Leave()
				a.Move("s")
				a.CrashOwner("s")
				a.Advance(2 * time.Hour) // longer than the TTL
				wantCode(t, a.RetryFailures("s"), baton.CodeHandlerError)
				a.wantKept("s", 2)

				d.breakKinds()
				a.retry("s")
				a.retry("s")
				a.wantJournal("s", "receipt 9", "a!")
				for _, kind := range []handlers.RequestKind{handlers.KindTaskResult, handlers.KindAlarm} {
					if got := keys.causes(kind); strings.Trim(got, "a") != "" {
						t.Errorf("the runs of kind %s have the keys %s", kind, got)
					}
				}
				a.Advance(48 * time.Hour)
				if a.Owner("s") != "" {
					t.Error("the session does not expire")
				}
			})
		})
	}
}

func TestFailureHookGetsTheResult(t *testing.T) {
	var charge handlers.TypedTask[int]
	d := &deploy{}
	run(t, func(mux *handlers.Mux) {
		mux.Use(d.middleware)
		mux.Use(func(next handlers.Invoker) handlers.Invoker {
			return func(r handlers.Request) ([]byte, error) {
				if r.Kind == handlers.KindTaskResult {
					return nil, handlers.Permanent(errors.New("no"))
				}
				return next(r)
			}
		})
		charge = registerCharge(mux)
		mux.OnAlarmFailure(func(tx *handlers.Tx, name string, input []byte, why error) error {
			result, err := tx.TaskResult()
			return note(tx, "%s %s %s %s %v %v", name, tx.TaskKey(), input, result, err, baton.CodeOf(why))
		})
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, func(tx *handlers.Tx) error { return charge.WithKey("k").Start(tx, 1) })
		a.AwaitTasks("s")
		a.wantKept("s", 0)

		d.breakKinds(handlers.KindAlarmFailure)
		a.do(s, func(tx *handlers.Tx) error { return charge.WithKey("k").Start(tx, 2) })
		a.AwaitTasks("s")
		d.breakKinds()
		a.retry("s")
		a.wantJournal(
			"s",
			`baton.task/charge/k k 1 "receipt 1" <nil> handler_error`,
			`baton.task/charge/k k 2 "receipt 2" <nil> handler_error`,
		)
	})
}

func TestRecurringAlarmDoesNotPileUp(t *testing.T) {
	d, keys := &deploy{}, &keyLog{}
	run(t, func(mux *handlers.Mux) {
		mux.Use(keys.middleware, d.middleware)
		mux.OnAlarm(func(tx *handlers.Tx, _ string, payload []byte) error {
			return note(tx, "%s at %s", payload, time.Now().UTC().Format("15:04"))
		})
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		d.breakKinds(handlers.KindAlarm)
		a.do(s, func(tx *handlers.Tx) error {
			return tx.SetRecurringAlarm("tick", time.Now().Add(time.Second), time.Hour, []byte("!"))
		})
		a.Advance(90 * time.Minute)
		d.breakKinds()
		a.wantKept("s", 1)
		a.retry("s")
		a.Advance(time.Hour)
		a.wantKept("s", 0)
		a.wantJournal("s", "! at 01:30", "! at 02:00")
		if strings.TrimLeft(keys.causes(handlers.KindAlarm), "a") != "b" {
			t.Errorf("the runs have the keys %s", keys.causes(handlers.KindAlarm))
		}

		d.breakKinds(handlers.KindAlarm)
		a.Advance(time.Hour)
		a.wantKept("s", 1)
		a.do(s, func(tx *handlers.Tx) error { tx.CancelAlarm("tick"); return nil })
		a.wantKept("s", 0)
	})
}

// The session has room for the result once, and then not for one more byte.
func TestResultFitsInsteadOfItsCopy(t *testing.T) {
	const size = 100_000
	var answer handlers.TypedTask[none]
	d := &deploy{}
	run(t, func(mux *handlers.Mux) {
		mux.Use(d.middleware)
		answer = handlers.Task(mux, "answer", func(*handlers.TaskCtx, none) (string, error) { return strings.Repeat("a", size), nil },
			func(tx *handlers.Tx, text string, err error) error {
				return errors.Join(err, tx.Put("answer", []byte(text[:size-1000])))
			})
	}, func(t *testing.T, a *app) {
		fill := func(tx *handlers.Tx) error {
			for i, n := 0, wire.ValueBytesMax; n > 0; i++ {
				if tx.Put(fmt.Sprint("fill", i), bytes.Repeat([]byte("f"), n)) != nil {
					n /= 2
				}
			}
			return nil
		}
		for id, wait := range map[string]time.Duration{"retried": 0, "kept": time.Hour} {
			s := a.open(id)
			d.breakKinds(handlers.KindTaskResult)
			a.do(s, func(tx *handlers.Tx) error { return answer.Start(tx, none{}) })
			a.do(s, fill)
			a.Advance(wait)
			d.breakKinds()
			a.Advance(5 * time.Minute)
			a.do(s, func(tx *handlers.Tx) error {
				if _, ok := tx.Get("answer"); !ok {
					t.Errorf("the session %q lacks the answer", id)
				}
				return nil
			})
		}
	})
}

func TestReturnedMessagesAreKept(t *testing.T) {
	const sent = worker.KeptMessagesMax + 6
	texts := strings.Fields(strings.Repeat("x ", sent))
	t.Run("the hook fails", func(t *testing.T) {
		d, keys := &deploy{}, &keyLog{}
		run(t, func(mux *handlers.Mux) { mux.Use(keys.middleware, d.middleware); registerMail(mux) }, func(t *testing.T, a *app) {
			d.breakKinds(handlers.KindUndeliverable)
			a.do(a.open("a"), send("nobody", texts...))
			a.Advance(10 * time.Minute)
			a.CrashOwner("a")
			a.wantKept("a", 1) // the others wait in the inbox
			d.breakKinds()
			a.retry("a")
			a.Advance(time.Minute)
			a.wantKept("a", 0)
			a.wantJournal("a", strings.Split(strings.Repeat(",x to nobody: unknown_session", sent)[1:], ",")...)
			distinct := map[string]bool{}
			for _, key := range keys.keys[handlers.KindUndeliverable] {
				distinct[key] = true
			}
			if len(distinct) != sent {
				t.Errorf("%d messages have %d keys", sent, len(distinct))
			}
		})
	})
	t.Run("there is no hook", func(t *testing.T) {
		run(t, func(mux *handlers.Mux) {
			handlers.HandleInternal(mux, tell, func(tx *handlers.Tx, text string) (none, error) { return none{}, note(tx, "%s", text) })
		}, func(t *testing.T, a *app) {
			s := a.open("a")
			a.do(s, send("nobody", texts...))
			a.do(s, send("a", "the inbox is not blocked"))
			a.wantKept("a", worker.KeptMessagesMax)
			a.wantJournal("a", "the inbox is not blocked")
		})
	})
}

func TestTaskThatRestartsItselfSlowsDown(t *testing.T) {
	var upload, refund handlers.TypedTask[int]
	var uploads, refunds atomic.Int32
	var isFixed atomic.Bool
	run(t, func(mux *handlers.Mux) {
		refund = handlers.Task(mux, "refund", func(*handlers.TaskCtx, int) (int32, error) { return refunds.Add(1), nil },
			func(*handlers.Tx, int32, error) error { return nil })
		upload = handlers.Task(mux, "upload", func(*handlers.TaskCtx, int) (int32, error) {
			n := uploads.Add(1)
			if isFixed.Load() {
				return n, nil
			}
			return 0, handlers.Permanent(errors.New("400"))
		}, func(tx *handlers.Tx, _ int32, err error) error {
			if err == nil {
				return nil
			}
			return errors.Join(upload.Start(tx, 1), refund.Start(tx, 1))
		})
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, func(tx *handlers.Tx) error { return upload.Start(tx, 1) })
		a.Advance(10 * time.Minute)
		a.CrashOwner("s")
		a.Advance(10 * time.Minute)
		if n := uploads.Load(); n < 10 || n > 15 || refunds.Load() != n {
			t.Errorf("%d uploads and %d refunds in 20 minutes", n, refunds.Load())
		}
		a.wantKept("s", 1)

		isFixed.Store(true)
		before := uploads.Load()
		a.do(s, func(tx *handlers.Tx) error {
			if err := upload.Start(tx, 2); baton.CodeOf(err) != baton.CodeTaskRunning {
				t.Errorf("a start with another input has returned %v", err)
			}
			return upload.Start(tx, 1)
		})
		a.Advance(100 * time.Millisecond)
		if uploads.Load() != before+1 {
			t.Error("a caller's start was delayed")
		}
		a.wantKept("s", 0)
	})
}
