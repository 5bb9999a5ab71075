package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// refusals holds the permanent refusals of one round of discovery, by IP address and port.
type refusals map[string]error

// isPermanentRefusal reports whether err is a refusal that no retry will change: the two nodes do not
// belong together.
func isPermanentRefusal(err error) bool {
	code := wire.CodeOf(err)
	return isFromStranger(err) || code == wire.Code_ID_USED || code == wire.Code_PREDECESSOR_ALIVE
}

// isFromStranger reports whether a refusal may come from a node of another cluster.
func isFromStranger(err error) bool {
	code := wire.CodeOf(err)
	return code == wire.Code_NOT_AUTHORISED || code == wire.Code_WRONG_CLUSTER || code == wire.Code_WRONG_VERSION
}

// fatalRefusal returns a refusal that keeps this node from starting, or nil.
//
// A stranger at a voter's address must not keep a majority of the voters from serving (P11), so this node waits for them.
// The exception is a cluster that has replaced this node's cluster: the two would accept the same clients.
func (c *Cluster) fatalRefusal(ctx context.Context, refused refusals) error {
	if len(refused) == 0 {
		return nil
	}
	canWait := c.hasMajorityWithout(ctx, refused)
	for _, addr := range slices.Sorted(maps.Keys(refused)) {
		err := refused[addr]
		if !canWait || !isFromStranger(err) || errors.Is(err, peer.ErrReplaced) {
			return fmt.Errorf("%s cannot be joined: %w", addr, err)
		}
	}
	return nil
}

// hasMajorityWithout reports whether the voters that have not refused are a majority. A node that knows no other server
// has none: it was told to join the nodes that refuse it, and after a restore, their cluster may still work.
func (c *Cluster) hasMajorityWithout(ctx context.Context, refused refusals) bool {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
	defer cancel()
	hasRefused := func(addr string) bool { return refused[addr] != nil }
	servers := c.Servers()
	voters, left := 0, 0
	for _, s := range servers {
		if !s.Voter {
			continue
		}
		voters++
		if s.ID == c.cfg.ID || !slices.ContainsFunc(env.ResolveAll(ctx, c.cfg.Network, s.Addr), hasRefused) {
			left++
		}
	}
	return len(servers) > 1 && 2*left > voters
}
