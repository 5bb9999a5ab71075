package application

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

type none = struct{}

// Each session keeps a journal of its committed events.
var (
	journal     = handlers.Key[[]string]("journal")
	readJournal = baton.Method[none, []string]("journal")
	runAction   = baton.Method[int, none]("run")
)

func note(tx *handlers.Tx, format string, args ...any) error {
	_, err := journal.Update(tx, func(lines []string) []string { return append(lines, fmt.Sprintf(format, args...)) })
	return err
}

// app is a cluster whose test can run any function as a handler.
type app struct {
	*batontest.Cluster
	t       *testing.T
	actions []func(*handlers.Tx) error
}

// run runs a test with the handlers that register adds.
func run(t *testing.T, register func(*handlers.Mux), test func(t *testing.T, a *app)) {
	a := &app{}
	batontest.Run(t, func() *handlers.Mux {
		mux := handlers.NewMux()
		handlers.HandleRead(mux, readJournal, func(v *handlers.View, _ none) ([]string, error) { return journal.Get(v) })
		handlers.Handle(mux, runAction, func(tx *handlers.Tx, i int) (none, error) { return none{}, a.actions[i](tx) })
		register(mux)
		return mux
	}, func(t *testing.T, c *batontest.Cluster) {
		a.Cluster, a.t = c, t
		test(t, a)
	})
}

func (a *app) open(id string) *batontest.Session {
	return a.Open("ada", baton.OpenOptions{ID: id, Shared: true})
}

// action registers a handler, and returns the argument with which runAction runs it.
func (a *app) action(handler func(*handlers.Tx) error) int {
	a.actions = append(a.actions, handler)
	return len(a.actions) - 1
}

// try runs a handler on a session, and settles.
func (a *app) try(s baton.Caller, handler func(*handlers.Tx) error) error {
	_, err := runAction.Call(a.t.Context(), s, a.action(handler))
	a.Settle()
	return err
}

func (a *app) do(s baton.Caller, handler func(*handlers.Tx) error) {
	a.t.Helper()
	if err := a.try(s, handler); err != nil {
		a.t.Fatal(err)
	}
}

func (a *app) wantJournal(session string, want ...string) {
	a.t.Helper()
	a.Settle()
	if got, err := readJournal.Query(a.t.Context(), a.Backend().Session(session), none{}); err != nil || !slices.Equal(got, want) {
		a.t.Fatalf("the journal of %s is %q, %v; want %q", session, got, err, want)
	}
}

func wantCode(t *testing.T, err error, code baton.Code) {
	t.Helper()
	if baton.CodeOf(err) != code {
		t.Errorf("got %v, want %v", err, code)
	}
}
