package client

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig"
)

// refreshSoonClock shortens the waits of a client for the next list from a lone node.
type refreshSoonClock struct{ env.OSClock }

func (c refreshSoonClock) AfterFunc(d time.Duration, f func()) env.Timer {
	if d > loneListAge && d < 2*loneListAge {
		d = time.Millisecond
	}
	return c.OSClock.AfterFunc(d, f)
}

func TestIdleClientLearnsNodesThatJoin(t *testing.T) {
	var hasJoined atomic.Bool
	cl := newFakeCluster(t, 2, func(cfg *rpcnet.ServerConfig) {
		listAll := cfg.Hello
		cfg.Hello = func() *wire.HelloOK {
			h := listAll()
			if !hasJoined.Load() {
				h.Nodes = h.Nodes[:1]
			}
			return h
		}
	})
	c := dialFake(t, func(cfg *ClientConfig) {
		untimed(cfg)
		cfg.Clock = refreshSoonClock{}
	}, cl.nodes[0])
	openFake(t, c, "a")
	if addr := c.book.find("b"); addr != "" {
		t.Fatalf("the client knows %s before it has joined", addr)
	}

	hasJoined.Store(true)
	rig.ShortTimeout.Eventually(t, "the client knows the new node", func() bool { return c.book.find("b") != "" })
	if c.book.isLone() {
		t.Error("the client still asks for the list")
	}
}
