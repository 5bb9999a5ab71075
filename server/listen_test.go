package server_test

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestListeners: listeners of a session whose only client is away get each push once and in
// order, or are notified of a gap. They follow the session when it moves and when its owner
// is lost.
func TestListeners(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	owner := c.Client()
	s, err := owner.Open(ctx, baton.OpenOptions{})
	rig.Must(t, err)
	_, err = s.Put(ctx, "k", []byte("v"))
	rig.Must(t, err)
	rig.Must(t, s.Detach(ctx))

	const listeners, pushes = 20, 60
	type heard struct {
		last, missed uint64
		text         string
	}
	news := make([]chan heard, listeners)
	sessions := make([]*baton.Session, listeners)
	for i := range news {
		news[i] = make(chan heard, 2*pushes)
		l, err := c.Client().Listen(ctx, s.ID(), s.Secret())
		rig.Must(t, err)
		l.OnPush(func(p baton.Push) { news[i] <- heard{p.Seq, p.Missed, string(p.Payload)} })
		l.OnGap(func(baton.Gap) {})
		v, err := l.Get(ctx, "k")
		rig.Must(t, err)
		if string(v.Value) != "v" {
			t.Errorf("a listener reads %q", v.Value)
		}
		if _, err := l.Put(ctx, "k", nil); baton.CodeOf(err) != baton.CodeOf(l.Destroy(ctx)) || err == nil {
			t.Errorf("a listener writes: %v", err)
		}
		sessions[i] = l
	}
	for n := range pushes {
		switch n {
		case pushes / 3:
			_, err := c.Nodes[0].Migrate(ctx, s.ID(), "")
			rig.Must(t, err)
		case 2 * pushes / 3:
			name := sessions[0].Owner().Name
			for i, node := range c.Nodes {
				if node.Name() == name {
					rig.Must(t, node.Close())
					c.Nodes[i] = nil
				}
			}
		}
		for _, node := range c.Nodes {
			if node != nil {
				rig.Must(t, node.Push(ctx, s.ID(), fmt.Append(nil, n)))
				break
			}
		}
	}
	for i := range news {
		var last, missed uint64
		for last < pushes {
			h := <-news[i]
			if h.last != last+h.missed+1 || h.text != fmt.Sprint(h.last-1) {
				t.Fatalf("listener %d got %+v after %d", i, h, last)
			}
			last, missed = h.last, missed+h.missed
		}
		if missed != 0 {
			t.Errorf("listener %d missed %d pushes that the session still had", i, missed)
		}
		rig.Must(t, sessions[i].Detach(ctx))
	}
}
