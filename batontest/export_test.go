package batontest

import "github.com/baton-cluster/baton/internal/lab/memlog"

// Log returns the cluster's log, for faults.
func (c *Cluster) Log() *memlog.Log { return c.world.log }
