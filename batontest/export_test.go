package batontest

import (
	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/worker/backend"
)

// Log returns the cluster's log, for faults and for counts of work.
func (c *Cluster) Log() *memlog.Log { return c.world.Log }

// Caller returns what the HTTP API calls sessions through.
func (b Backend) Caller() *backend.Caller { return b.caller }
