package cluster

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestAllAddressesChange stops all servers and starts them elsewhere, as containers are.
func TestAllAddressesChange(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		move func(t *testing.T, nodes []*testNode)
		seed int // so many of the nodes are named to all
	}{
		"to new ones": {func(t *testing.T, nodes []*testNode) {
			for _, n := range nodes {
				n.listenAnew()
			}
		}, 3},
		"to new ones, and one of them is known": {func(t *testing.T, nodes []*testNode) {
			for _, n := range nodes {
				n.listenAnew()
			}
		}, 1},
		"to each other's": {func(t *testing.T, nodes []*testNode) {
			nodes[0].addr, nodes[1].addr, nodes[2].addr = nodes[1].addr, nodes[2].addr, nodes[0].addr
		}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := newCluster(t, 3, nil)
			ids := map[string]bool{}
			for _, n := range nodes {
				ids[n.id.ID] = true
			}
			closeAll(nodes)
			c.move(t, nodes)
			var addrs []string
			for _, n := range nodes[:c.seed] {
				addrs = append(addrs, n.addr)
			}
			for _, n := range nodes {
				n.mustOpen(3, addrs...)
			}
			waitReady(t, nodes...)
			sameState(t, nodes)
			rig.Eventually(t, "each is on record where it is", func() bool {
				right := 0
				for _, s := range nodes[0].c.Servers() {
					for _, n := range nodes {
						if s.ID == n.id.ID && s.Addr == n.addr && s.Voter && ids[s.ID] {
							right++
						}
					}
				}
				return right == 3
			})
		})
	}
}

// A lease, a fence and a jump of log time each need a majority, so no node may answer in place of another.
func TestNodeAtAVotersAddressDoesNotAnswerForIt(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	closeAll(nodes)
	asker, gone, other := nodes[0], nodes[1], nodes[2]
	other.addr = gone.addr
	other.mustOpen(3)
	other.c.group.Transport().SetIsolated(true) // no leader corrects the addresses
	asker.mustOpen(3)
	ctx := testCtx(t)
	if _, err := asker.c.SendRenewal(ctx, "worker", lease.Renewal{Server: gone.id.ID}); err == nil {
		t.Error("another node has answered a renewal")
	}
	if _, err := asker.c.SendPromiseRequest(ctx, lease.Request{Server: gone.id.ID, Incarnation: 1}); err == nil {
		t.Error("another node has answered for a fence")
	}
	if _, err := asker.c.timeKeeper.requestClock(ctx, gone.id.ID, &wire.WallClockReq{}); err == nil {
		t.Error("another node has reported its clock")
	}
	_, err := methodWallClock.CallNode(ctx, asker.peers, other.id.ID, gone.addr, &wire.WallClockReq{})
	rig.Must(t, err)
}

// silentNames is a network whose name servers do not answer.
type silentNames struct{ env.OSNetwork }

func (silentNames) LookupHost(ctx context.Context, _ string) ([]netip.Addr, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestMovesWithoutNameServers restarts a server at a new address while the name in its list of
// nodes cannot be looked up. It asks the servers whose addresses it has on disk.
func TestMovesWithoutNameServers(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	_, others := leaderOf(t, nodes)
	n := others[0]
	n.close()
	n.listenAnew()
	n.edit = func(c *Config) {
		c.Network = silentNames{}
		c.Timings.Call = time.Second
	}
	n.mustOpen(3, "all.example:7401")
	waitReady(t, nodes...)
}
