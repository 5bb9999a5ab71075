package upgrade_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// mixedFor is how long each mix of builds serves. Release 0.3 sends no pings, by which later builds tell whether a node is cut
// off, and a node that seems cut off is fenced within five seconds.
const mixedFor = 6 * time.Second

// TestBuildsServeTogether rolls a cluster from the last release to this build and back. In each mix, a node of each
// build leads for a while, and no node may be fenced meanwhile.
func TestBuildsServeTogether(t *testing.T) {
	if os.Getenv("BATON_UPGRADE") == "" {
		t.Skip("builds two programs: make test-upgrade")
	}
	release, next, _ := buildNodes(t)
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	load, ctx := errgroup.WithContext(ctx)
	c := newCluster(ctx, t, release)
	c.AddFlags("--profile", "lan")
	rig.Must(t, c.Run(ctx))
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	defer client.Close()
	stop := make(chan struct{})
	for range sessions {
		s, err := client.Open(ctx, baton.OpenOptions{})
		rig.Must(t, err)
		c.counters++
		load.Go(func() error { return c.count(s, stop) })
	}
	for _, build := range []string{next, release} {
		for i := range 2 { // the nodes up to i have the build, and the others do not
			c.roll(build, c.Nodes[i])
			c.serveUnder(c.Nodes[:i+1])
			c.serveUnder(c.Nodes[i+1:])
		}
		c.roll(build, c.Nodes[2])
	}
	close(stop)
	c.verify(2)
	rig.Must(t, load.Wait())
}

// serveUnder makes one of leaders the leader, and checks that the cluster then serves without a fence or an election.
func (c *cluster) serveUnder(leaders []*localcluster.Node) {
	c.t.Helper()
	c.await("a change of the leader", func() bool {
		if slices.Contains(leaders, c.leader()) {
			return true
		}
		// The leader chooses its successor, so this may take several transfers.
		err := c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) error { return a.TransferLeader(ctx) })
		rig.Must(c.t, errors.Join(err, c.WaitHealthy(c.ctx, time.Minute)))
		return false
	})
	before, err := c.Status(c.ctx)
	rig.Must(c.t, err)
	time.Sleep(mixedFor)
	c.awaitCalls()
	after, err := c.Status(c.ctx)
	rig.Must(c.t, err)
	isSame := func(a, b admin.NodeStatus) bool { return a.Incarnation == b.Incarnation && b.State == "active" }
	if after.Term != before.Term || !slices.EqualFunc(before.Nodes, after.Nodes, isSame) {
		c.t.Fatalf("under %s: term %d after %d, nodes %+v", before.Leader, after.Term, before.Term, after.Nodes)
	}
}
