package batontest

import (
	"time"

	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/worker/backend"
)

// Log returns the cluster's log, for faults and for counts of work.
func (c *Cluster) Log() *memlog.Log { return c.world.Log }

// Caller returns what the HTTP API calls sessions through.
func (b Backend) Caller() *backend.Caller { return b.caller }

// CountActiveSessions returns the number of sessions that the nodes have in memory.
func (c *Cluster) CountActiveSessions() (n int) {
	for i := range nodeCount {
		n += c.world.Node(i).Worker.Sessions()
	}
	return n
}

// AdvanceWithPolls is Advance, but the nodes' polls do not pause while the cluster is idle.
func (c *Cluster) AdvanceWithPolls(d time.Duration) {
	for range d / time.Second {
		c.world.Clock.Hurry(0)
		c.Advance(time.Second)
	}
}
