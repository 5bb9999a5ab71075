package cluster

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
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
