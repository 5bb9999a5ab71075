package cluster

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/internal/diskspace"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// spareBytesTimeout limits how long Cluster.SpareBytes waits for the voters. It must be shorter than the timeout of the
// other cell that asks for the result before it hands sessions to this cell.
const spareBytesTimeout = time.Second

var methodSpareBytes = peer.Method[struct{}, uint64]{Name: "cluster.spare-bytes", ServedBy: peer.NodeOfOwnCell}

func (c *Cluster) serveSpareBytes(context.Context, struct{}) (uint64, error) {
	if c.cfg.DiskSpace == nil {
		return math.MaxUint64, nil
	}
	return c.cfg.DiskSpace.SpareBytes(), nil
}

// SpareBytes asks the voters how much free disk space they have beyond the reserve that each node keeps, and returns
// the amount that a majority has at least. For example, with 1, 5 and 9 GB it returns 5 GB. A voter that does not
// respond counts as 0.
func (c *Cluster) SpareBytes(ctx context.Context) uint64 {
	ctx, cancel := context.WithTimeout(ctx, spareBytesTimeout)
	defer cancel()
	voters := slices.DeleteFunc(c.Servers(), func(s Server) bool { return !s.Voter })
	if len(voters) == 0 {
		return 0
	}
	spare := make([]uint64, len(voters))
	var wg sync.WaitGroup
	for i, s := range voters {
		switch {
		case s.ID == c.cfg.ID:
			spare[i], _ = c.serveSpareBytes(ctx, struct{}{})
		case !c.group.SeemsDead(s.ID):
			wg.Go(func() { spare[i], _ = group.CallServer(ctx, c.group, s.ID, methodSpareBytes, struct{}{}) })
		}
	}
	wg.Wait()
	slices.Sort(spare)
	return spare[(len(spare)-1)/2]
}

var methodDataBytes = peer.Method[struct{}, uint64]{Name: "cluster.data-bytes", ServedBy: peer.NodeOfOwnCell}

// GrowthAtLeader returns by how many bytes the live data in the leader's replica is larger than in this node's replica.
// A negative result tells a node whose disk is too full to accept entries that it is missing deletions. The result is 0
// if the leader does not respond.
func (c *Cluster) GrowthAtLeader(ctx context.Context) int64 {
	_, addr := c.Leader()
	if addr == "" {
		return 0
	}
	leaders, err := methodDataBytes.Call(ctx, c.cfg.Peers, addr, struct{}{})
	if err != nil {
		return 0
	}
	return int64(leaders) - int64(diskspace.DataBytes(c.fsm))
}
