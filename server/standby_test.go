package server_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// conns is how many connections a client has made.
func conns(c *baton.Client) uint64 {
	s := c.Stats()
	return s.Full + s.ZeroRTT + s.Fallback
}

// stand waits until as many sessions stand by at the cluster's nodes as there are
// clients' sessions.
func (c *testCluster) stand(want int) {
	c.t.Helper()
	rig.Eventually(c.t, fmt.Sprintf("%d sessions stand by", want), func() bool {
		n := 0
		for _, node := range c.Nodes {
			n += node.Standbys()
		}
		return n == want
	})
}

// A standby client does not dial when its node loses its power: the next owners speak
// first, on connections that all its sessions share. So do they to listeners.
func TestStandbyIsSpokenTo(t *testing.T) {
	t.Parallel()
	cables := []*cable{{}, {}, {}}
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) { cfg.Network = cables[i] }})
	ctx := rig.Context(t)
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.User, PKI: c.PKI})
	rig.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	const sessions = 40
	all := make([]*baton.Session, sessions)
	for i := range all {
		all[i], err = client.Open(ctx, baton.OpenOptions{ID: fmt.Sprint("s", i), Node: c.Name(0)})
		rig.Must(t, err)
		_, _, err = all[i].Incr(ctx, "n", 1)
		rig.Must(t, err)
	}
	listener, err := client.Listen(ctx, all[0].ID(), all[0].Secret())
	rig.Must(t, err)
	moved := make(chan baton.Move, 1)
	listener.OnMove(func(m baton.Move) { moved <- m })
	c.stand(sessions + 1)
	before := conns(client)
	cables[0].cut()
	var wg sync.WaitGroup
	for _, s := range all {
		wg.Go(func() {
			sum, r, err := s.Incr(ctx, "n", 1)
			if err != nil || sum != 2 || r.Node == c.Name(0) {
				t.Errorf("%s: %d from %s, %v", s.ID(), sum, r.Node, err)
			}
		})
	}
	wg.Wait()
	<-moved
	if n := conns(client); n != before {
		t.Errorf("%d connections were dialled after the crash", n-before)
	}
	// Each has a standby again: the one node that is left.
	c.stand(sessions + 1)
}

// Without standby the client dials the successor that it knows beforehand.
func TestSuccessorIsAskedAfterACrash(t *testing.T) {
	t.Parallel()
	cables := []*cable{{}, {}, {}}
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) { cfg.Network = cables[i] }})
	ctx := rig.Context(t)
	client := c.Client(c.User[0]) // it knows the others from the cluster only
	s, err := client.Open(ctx, baton.OpenOptions{ID: "alone", Node: c.Name(0)})
	rig.Must(t, err)
	k := startCounter(t, s)
	k.passes(10)
	cables[0].cut()
	k.passes(10)
	k.end()
	if s.Owner().Name == c.Name(0) {
		t.Error("the owner is the stopped node")
	}
}

// A standby is a hint: if its node is cut off and learns nothing, no harm is done.
func TestStandbyNodeDiesWithTheOwner(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.User, PKI: c.PKI})
	rig.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	s, err := client.Open(ctx, baton.OpenOptions{ID: "s", Node: c.Name(0)})
	rig.Must(t, err)
	_, _, err = s.Incr(ctx, "n", 1)
	rig.Must(t, err)
	c.stand(1)
	second := 0
	for i, node := range c.Nodes {
		if node.Standbys() == 1 {
			second = i
		}
	}
	// The standby's node fails first, and the client finds another one. Then both come
	// back, which restores the quorum, and the owner fails.
	rig.Must(t, c.Nodes[second].Close())
	_, _, err = s.Incr(ctx, "n", 1)
	rig.Must(t, err)
	rig.Must(t, c.Open(second))
	rig.Must(t, c.Nodes[0].Close())
	sum, _, err := s.Incr(ctx, "n", 1)
	rig.Must(t, err)
	if sum != 3 {
		t.Errorf("the sum is %d after 3 increments", sum)
	}
	rig.Must(t, c.Open(0))
}
