package live

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/worker/handler"
)

// app keeps live state, and records the calls of its hooks.
type app struct {
	handler.Application
	freeze func() ([]byte, error)
	resume func()
	calls  chan string
}

func (a *app) Hooks() handler.Hooks                         { return handler.Hooks{Freeze: true, Resume: true, End: true} }
func (a *app) Freeze(string, handler.Fence) ([]byte, error) { return a.freeze() }
func (a *app) End(_ string, why handler.EndReason)          { a.calls <- "end " + string(why) }

func (a *app) Resume(_ string, _ uint64, live []byte, ok bool) error {
	a.calls <- fmt.Sprintf("resume %q %v", live, ok)
	a.resume()
	return nil
}

func (a *app) want(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	var got []string
	for len(a.calls) > 0 {
		got = append(got, <-a.calls)
	}
	if !slices.Equal(got, want) {
		t.Errorf("hooks ran: %q, want %q", got, want)
	}
}

func newTable(t *testing.T) (*Table, *app) {
	log := memlog.New(memlog.Config{})
	t.Cleanup(log.Close)
	a := &app{resume: func() {}, calls: make(chan string, 8)}
	return New(t.Context(), Config{
		App: &handler.Guard{Application: a, Log: slog.New(slog.DiscardHandler)}, View: log.View, Clock: env.OSClock{},
		Incarnation: func() uint64 { return 1 }, Spawn: func(f func()) { go f() },
	}), a
}

// arrive begins an epoch of the session "s" after a move, and reports whether its live state was lost.
func (l *Table) arrive(epoch uint64, state State) (lost bool) {
	row := &wire.SessionRow{Id: "s", Epoch: epoch, Owner: &wire.Owner{Incarnation: 1}, History: []*wire.OwnerChange{{From: "source"}}}
	return l.BeginEpoch(&wire.Result{Row: row, Position: 1 << 40}, state, func(context.Context) func() { return func() {} })
}

func TestLossIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, a := newTable(t)
		if l.arrive(2, State{[]byte("x"), true}) || !l.arrive(3, State{}) {
			t.Error("only the epoch without state has lost it")
		}
		a.want(t, `resume "x" true`, "end lost", `resume "" false`)
		a.resume = func() { panic("on purpose") }
		if !l.arrive(4, State{[]byte("x"), true}) || !l.IsLostInEpoch("s", 4) {
			t.Error("the state is not lost although its hook has panicked")
		}
	})
}

func TestFreezeFails(t *testing.T) {
	m := &wire.Migration{Session: "s", SourceEpoch: 2}
	for code, c := range map[wire.Code]struct {
		freeze   func() ([]byte, error)
		returned bool // the application gets its state back
	}{
		wire.Code_HANDLER_ERROR:      {func() ([]byte, error) { return nil, errors.New("not now") }, false},
		wire.Code_HANDLER_PANIC:      {func() ([]byte, error) { panic("on purpose") }, false},
		wire.Code_SNAPSHOT_TOO_LARGE: {func() ([]byte, error) { return make([]byte, wire.LiveBytesMax+1), nil }, true},
		wire.Code_OVERLOADED:         {func() ([]byte, error) { time.Sleep(2 * handler.FreezeGrace); return nil, nil }, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			l, a := newTable(t)
			l.arrive(2, State{Present: true})
			<-a.calls
			a.freeze = c.freeze
			state, err := l.Freeze(m)
			l.Unfreeze(m, state)
			time.Sleep(2 * handler.FreezeGrace)
			if returned := len(a.calls) == 1; wire.CodeOf(err) != code || returned != c.returned {
				t.Errorf("%v: %v, and %d hooks ran", code, err, len(a.calls))
			}
		})
	}
}
