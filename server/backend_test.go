package server_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

func wantErrCode(t *testing.T, what string, err error, want wire.Code) {
	t.Helper()
	if got := wire.CodeOf(err); got != want {
		t.Errorf("%s: %v, want %v", what, err, want)
	}
}

func TestBackEnd(t *testing.T) {
	t.Parallel()
	var c *testCluster
	c = startCluster(t, testcluster.Options{Mux: func() *handlers.Mux {
		mux := handlers.KV()
		mux.Handle("add", func(tx *handlers.Tx, overflow []byte) ([]byte, error) {
			for i := range len(overflow) * (wire.AlarmsMax + 1) {
				_ = tx.SetAlarm(fmt.Sprint(i), time.Now().Add(time.Hour), nil)
			}
			n, err := tx.Incr("n", 1)
			return fmt.Append(nil, n), err
		})
		mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return nil })
		mux.HandleRead("look", func(v *handlers.View, _ []byte) ([]byte, error) {
			n, _ := v.Get("n")
			return fmt.Appendf(nil, "%s:%s", v.Identity().Name, n), nil
		})
		mux.Handle("nested", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			ctx, cancel := context.WithCancel(tx.Context())
			defer cancel()
			wantErrCode(t, "Push in a handler", c.Nodes[0].Push(ctx, tx.Session(), nil), wire.Code_BLOCKING_CALL)
			wantErrCode(t, "CloseSession in a handler", c.Nodes[0].CloseSession(ctx, tx.Session()), wire.Code_BLOCKING_CALL)
			return c.Nodes[0].Call(ctx, tx.Session(), "add", nil)
		})
		return mux
	}})

	ctx := rig.Context(t)
	id, secret, err := c.Nodes[0].OpenSession(ctx, server.SessionOptions{Identity: "ada", Shared: true})
	rig.Must(t, err)
	_, _, err = c.Nodes[1].OpenSession(ctx, server.SessionOptions{ID: id})
	wantErrCode(t, "a second open", err, wire.Code_SESSION_EXISTS)
	entriesOf := func(f func()) uint64 {
		rig.Must(t, c.Nodes[0].Barrier(ctx))
		before := c.Nodes[0].LocalStatus(ctx).AppliedIndex
		f()
		rig.Must(t, c.Nodes[0].Barrier(ctx))
		return c.Nodes[0].LocalStatus(ctx).AppliedIndex - before
	}
	const queries = 60
	look := func(want string) {
		t.Helper()
		if n := entriesOf(func() {
			for i := range queries {
				if got, err := c.Nodes[i%3].Query(ctx, id, "look", nil); err != nil || string(got) != want {
					t.Fatalf("query: %q, %v; want %q", got, err, want)
				}
			}
		}); n > queries/3 {
			t.Errorf("%d queries took %d log entries", queries, n)
		}
	}
	look("ada:")

	// Concurrent calls share commits. A call that ran on top of a refused one runs again.
	const callers, each = 48, 20
	var wg sync.WaitGroup
	if n := entriesOf(func() {
		for i := range callers {
			wg.Go(func() {
				for j := range each {
					if j == i {
						_, err := c.Nodes[i%3].Call(ctx, id, "add", []byte{1})
						wantErrCode(t, "a call that the log refuses", err, wire.Code_TOO_MANY)
					}
					if _, err := c.Nodes[i%3].Call(ctx, id, "add", nil); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
	}); n > callers*each/3 {
		t.Errorf("%d calls took %d log entries", callers*each, n)
	}
	sum := fmt.Sprint("ada:", callers*each)
	look(sum)

	_, err = c.Nodes[1].Query(ctx, id, "add", nil)
	wantErrCode(t, "a query of a method that writes", err, wire.Code_NOT_READ_ONLY)
	_, err = c.Nodes[1].Call(ctx, id, "nested", nil)
	wantErrCode(t, "Call in a handler", err, wire.Code_BLOCKING_CALL)

	s, err := c.Client().Resume(ctx, id, secret)
	rig.Must(t, err)
	look(sum)
	rig.Must(t, c.Nodes[2].CloseSession(ctx, id))
	if _, err := c.Nodes[1].Query(ctx, id, "look", nil); err == nil {
		t.Error("a closed session answered a query")
	}
	if _, err := s.Call(ctx, "add", nil); baton.CodeOf(err) != baton.CodeSessionClosed {
		t.Errorf("a client of the closed session: %v", err)
	}
	wantErrCode(t, "closing an unknown session", c.Nodes[2].CloseSession(ctx, "none"), wire.Code_UNKNOWN_SESSION)
}
