package server_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

func TestMiddleware(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 16)
	record := func(next handlers.Invoker) handlers.Invoker {
		return func(r handlers.Request) ([]byte, error) {
			seen <- fmt.Sprint(r.Kind, " ", r.Method, " of ", r.Fence.Session)
			return next(r)
		}
	}
	refuse := func(next handlers.Invoker) handlers.Invoker {
		return func(r handlers.Request) ([]byte, error) {
			reply, err := next(r)
			if string(r.Payload) == "refuse" {
				return nil, baton.ErrPermissionDenied
			}
			return reply, errors.Join(err, r.Context().Err())
		}
	}
	c := startCluster(t, testcluster.Options{Mux: func() *handlers.Mux {
		mux := handlers.KV()
		mux.Use(record, refuse)
		mux.Handle("count", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			_, err := tx.Incr("n", 1)
			return nil, err
		})
		mux.Handle("remind", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, tx.SetAlarm("bell", time.Now(), nil) })
		mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return nil })
		return mux
	}})

	ctx := rig.Context(t)
	expect := func(want string) {
		t.Helper()
		select {
		case got := <-seen:
			if got != want {
				t.Fatalf("the middleware sees %q, want %q", got, want)
			}
		case <-ctx.Done():
			t.Fatalf("the middleware does not see %q", want)
		}
	}
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "s"})
	rig.Must(t, err)
	_, err = s.Call(ctx, "remind", nil)
	rig.Must(t, err)
	expect("call remind of s")
	expect("alarm bell of s")
	_, err = c.Nodes[0].Call(ctx, "s", "count", nil)
	rig.Must(t, err)
	expect("node_call count of s")
	if _, err = s.Call(ctx, "count", []byte("refuse")); !errors.Is(err, baton.ErrPermissionDenied) {
		t.Fatalf("a refused call: %v", err)
	}
	expect("call count of s")
	if n, err := s.Get(ctx, "n"); err != nil || string(n.Value) != "1" {
		t.Errorf("after a refused call the counter is %q, error %v", n.Value, err)
	}
	expect("query kv.get of s")
}
