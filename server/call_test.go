package server_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestCallsFromNodes: nodes call a session whose client is away, and each call takes effect
// once, while the session's owner is lost. The client gets what was pushed.
func TestCallsFromNodes(t *testing.T) {
	t.Parallel()
	mux := func() *handlers.Mux {
		mux := handlers.KV()
		mux.Handle("count", func(tx *handlers.Tx, key []byte) ([]byte, error) {
			n, err := tx.Incr(string(key), 1)
			return fmt.Append(nil, n), err
		})
		mux.Handle("refuse", func(*handlers.Tx, []byte) ([]byte, error) { return nil, baton.AppError("full", "no seat") })
		return mux
	}
	c := startCluster(t, testcluster.Options{Mux: mux})
	ctx := rig.Context(t)
	client := c.Client()
	s, err := client.Open(ctx, baton.OpenOptions{})
	rig.Must(t, err)
	reply, err := s.Put(ctx, "k", nil)
	rig.Must(t, err)
	rig.Must(t, s.Detach(ctx))

	var others []*server.Node
	for _, n := range c.Nodes {
		if n.Name() != reply.Node {
			others = append(others, n)
		}
	}
	const calls = 200
	var wg sync.WaitGroup
	for _, n := range others {
		for range 4 {
			wg.Go(func() {
				for range calls / 8 {
					if _, err := n.Call(ctx, s.ID(), "count", []byte("n")); err != nil {
						t.Errorf("call: %v", err)
					}
				}
			})
		}
	}
	for i, n := range c.Nodes {
		if n.Name() == reply.Node {
			rig.Must(t, n.Close())
			if _, err := n.Call(ctx, s.ID(), "echo", nil); wire.CodeOf(err) != wire.Code_SHUTTING_DOWN {
				t.Errorf("a call from a node that has stopped: %v", err)
			}
			c.Nodes[i] = nil
		}
	}
	wg.Wait()
	for i := range 3 {
		rig.Must(t, others[0].Push(ctx, s.ID(), fmt.Append(nil, i)))
	}
	if _, err := others[1].Call(ctx, s.ID(), "refuse", nil); baton.AppCode(err) != "full" {
		t.Errorf("a handler's error: %v", err)
	}
	if _, err := others[1].Call(ctx, "none", "count", nil); !errors.Is(err, baton.ErrUnknownSession) {
		t.Errorf("a session that is not there: %v", err)
	}
	gone, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := others[1].Call(gone, s.ID(), "count", []byte("other")); err == nil {
		t.Error("a call without time succeeded")
	}

	back, err := client.Resume(ctx, s.ID(), s.Secret())
	rig.Must(t, err)
	pushed := make(chan string, 3)
	back.OnPush(func(p baton.Push) { pushed <- string(p.Payload) })
	v, err := back.Get(ctx, "n")
	rig.Must(t, err)
	if string(v.Value) != fmt.Sprint(calls) {
		t.Errorf("%d calls took effect %s times", calls, v.Value)
	}
	for i := range 3 {
		if got := <-pushed; got != fmt.Sprint(i) {
			t.Errorf("push %d is %q", i, got)
		}
	}
	leaveRoom(ctx, t, back, others)
}

// leaveRoom calls a session as often at once, and with such replies, that it has no room for
// more. The nodes must give the room back, though they call no more.
func leaveRoom(ctx context.Context, t *testing.T, s *baton.Session, nodes []*server.Node) {
	t.Helper()
	var wg sync.WaitGroup
	for range wire.RepliesMax {
		wg.Go(func() {
			if _, err := nodes[0].Call(ctx, s.ID(), "echo", nil); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	_, err := s.Put(ctx, "k", nil)
	rig.Must(t, err)
	large := make([]byte, 2*wire.ReplyBytesMax/5)
	for _, n := range nodes { // later calls must not take the room that an earlier one needs
		for range 24 {
			wg.Go(func() {
				if _, err := n.Call(ctx, s.ID(), "echo", large); err != nil {
					t.Error(err)
				}
			})
		}
	}
	wg.Wait()
	_, err = s.Call(ctx, "echo", large)
	rig.Must(t, err)
}
