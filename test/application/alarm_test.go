package application

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// registerAlarms notes the alarms that handler accepts, and the failures.
func registerAlarms(handler func(tx *handlers.Tx) error) func(*handlers.Mux) {
	return func(mux *handlers.Mux) {
		mux.OnAlarm(func(tx *handlers.Tx, name string, payload []byte) error {
			return errors.Join(note(tx, "%s%s at %s", name, payload, time.Now().UTC().Format("04:05")), handler(tx))
		})
		mux.OnAlarmFailure(func(tx *handlers.Tx, name string, payload []byte, err error) error {
			return note(tx, "%s%s: %v", name, payload, baton.CodeOf(err))
		})
	}
}

func setAlarm(after time.Duration) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) error { return tx.SetAlarm("a", time.Now().Add(after), []byte("!")) }
}

func TestAlarmEndsWithItsOwnError(t *testing.T) {
	for name, c := range map[string]struct {
		fail    func(*handlers.Tx) error
		runs    int64
		journal string
	}{
		"own code":  {func(*handlers.Tx) error { return baton.AppError("no", "") }, 1, "a!: application_error"},
		"permanent": {func(*handlers.Tx) error { return handlers.Permanent(errors.New("no")) }, 1, "a!: handler_error"},
	} {
		t.Run(name, func(t *testing.T) {
			var runs atomic.Int64
			run(t, registerAlarms(func(tx *handlers.Tx) error { runs.Add(1); return c.fail(tx) }), func(t *testing.T, a *app) {
				s := a.open("s")
				a.do(s, setAlarm(time.Second))
				s.Leave()
				a.Advance(11500 * time.Millisecond)
				a.CrashOwner("s")
				a.Advance(2 * time.Minute)
				a.wantJournal("s", c.journal)
				if runs.Load() != c.runs {
					t.Errorf("%d runs, want %d", runs.Load(), c.runs)
				}
			})
		})
	}
}

func TestRecurringAlarmOutlivesFailures(t *testing.T) {
	run(t, registerAlarms(func(tx *handlers.Tx) error {
		switch time.Now().UTC().Minute() {
		case 2:
			return handlers.Permanent(errors.New("no"))
		case 4:
			tx.CancelAlarm("tick")
		}
		return nil
	}), func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, func(tx *handlers.Tx) error {
			return tx.SetRecurringAlarm(
				"tick",
				time.Now().Truncate(time.Hour).Add(time.Minute+100*time.Millisecond),
				time.Minute,
				[]byte("!"),
			)
		})
		s.Leave()
		a.Advance(90 * time.Second)
		a.Move("s")
		a.Advance(10 * time.Minute)
		a.wantJournal("s", "tick! at 01:00", "tick!: handler_error", "tick! at 03:00", "tick! at 04:00")
	})
}

func TestInvalidAlarms(t *testing.T) {
	run(t, registerAlarms(func(*handlers.Tx) error { return nil }), func(t *testing.T, a *app) {
		s := a.open("s")
		wantCode(t, a.try(s, func(tx *handlers.Tx) error { return tx.SetAlarm("baton.close", time.Now(), nil) }), baton.CodeBadKey)
		wantCode(t, a.try(s, func(tx *handlers.Tx) error { return tx.SetRecurringAlarm("a", time.Now(), 0, nil) }), baton.CodeBadRequest)
		wantCode(t, a.try(s, setAlarm(11*365*24*time.Hour)), baton.CodeBadRequest)
		a.do(s, setAlarm(365*24*time.Hour))
	})
}

// More alarms hang on each node than one poll activates.
func TestStuckAlarmsDelayNoOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("opens 15,000 sessions")
	}
	run(t, registerAlarms(func(tx *handlers.Tx) error {
		if tx.Session() != "other" {
			<-tx.Context().Done()
		}
		return nil
	}), func(t *testing.T, a *app) {
		stuck := a.action(setAlarm(10 * time.Second))
		for i := range 15_000 {
			id, _, err := a.Backend().OpenSession(t.Context(), server.SessionOptions{ID: fmt.Sprint(i)})
			if err == nil {
				_, err = runAction.Call(t.Context(), a.Backend().Session(id), stuck)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		s := a.open("other")
		due := time.Now().Add(13 * time.Second)
		a.do(s, setAlarm(13*time.Second))
		s.Leave()
		a.Advance(14 * time.Second)
		a.wantJournal("other", "a! at "+due.UTC().Format("04:05"))
	})
}
