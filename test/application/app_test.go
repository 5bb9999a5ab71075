package application

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/server"
)

type none = struct{}

// Each session keeps a journal of its committed events.
var (
	journal     = server.Key[[]string]("journal")
	readJournal = baton.Method[none, []string]("journal")
	runAction   = baton.Method[int, none]("run")
)

func note(tx *server.Tx, format string, args ...any) error {
	_, err := journal.Update(tx, func(lines []string) []string { return append(lines, fmt.Sprintf(format, args...)) })
	return err
}

// app is a cluster whose test can run any function as a handler.
type app struct {
	*batontest.Cluster
	t       *testing.T
	actions []func(*server.Tx) error
}

// run runs a test with the handlers that register adds.
func run(t *testing.T, register func(*server.Mux), test func(t *testing.T, a *app)) {
	a := &app{}
	batontest.Run(t, func() *server.Mux {
		mux := server.NewMux()
		server.HandleRead(mux, readJournal, func(v *server.View, _ none) ([]string, error) { return journal.Get(v) })
		server.Handle(mux, runAction, func(tx *server.Tx, i int) (none, error) { return none{}, a.actions[i](tx) })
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
func (a *app) action(handler func(*server.Tx) error) int {
	a.actions = append(a.actions, handler)
	return len(a.actions) - 1
}

// try runs a handler on a session, and settles.
func (a *app) try(s baton.Caller, handler func(*server.Tx) error) error {
	_, err := runAction.Call(a.t.Context(), s, a.action(handler))
	a.Settle()
	return err
}

func (a *app) do(s baton.Caller, handler func(*server.Tx) error) {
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
