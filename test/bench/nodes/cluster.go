// Package nodes is Baton as one side of a benchmark: three real nodes, and sessions at fixed places.
package nodes

import (
	"context"
	"fmt"
	"slices"

	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// Cluster is three nodes with a web port. They move no session by themselves.
type Cluster struct {
	*localcluster.Cluster
	opened int // sessions so far
}

// Start runs the nodes with a program and a timing profile. An empty dir means a temporary directory.
func Start(ctx context.Context, program, dir, profile string) (*Cluster, error) {
	c, err := localcluster.New(program, dir, 0)
	if err != nil {
		return nil, err
	}
	c.EnableWeb()
	c.AddFlags("--set=spread=off")
	c.SetProfile(profile)
	if err := c.Run(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return &Cluster{Cluster: c}, nil
}

// Role is a node's place in its cluster. Work costs differently at the leader, so benchmarks place sessions by role.
type Role int

const (
	Leader Role = iota
	Follower
	OtherFollower
)

// Everywhere is the placement that spreads sessions evenly.
var Everywhere = []Role{Leader, Follower, OtherFollower}

// Roles returns the nodes, indexed by Role.
func (c *Cluster) Roles(ctx context.Context) ([]*localcluster.Node, error) {
	status, err := c.Status(ctx)
	if err != nil {
		return nil, err
	}
	leader := slices.Index(c.Nodes, c.Node(status.Leader))
	if leader < 0 {
		return nil, fmt.Errorf("the leader %q is no node", status.Leader)
	}
	return slices.Concat(c.Nodes[leader:], c.Nodes[:leader]), nil
}

// ProcessorMeter counts the processor time of the nodes that are running.
func (c *Cluster) ProcessorMeter() harness.Meter {
	return harness.ProcessorMeter("node", c.listPIDs()...)
}

func (c *Cluster) listPIDs() (pids []int) {
	for _, n := range c.Nodes {
		if !n.Process.Ended() {
			pids = append(pids, n.Process.PID())
		}
	}
	return pids
}

// Meters count the processor time of the nodes and of this process, the nodes' sleeps, the synced writes of all logs,
// and the log's entries.
func (c *Cluster) Meters() []harness.Meter {
	return []harness.Meter{c.ProcessorMeter(), harness.ClientMeter(), harness.SleepMeter("node", c.listPIDs()...), c.readLogCounters}
}

func (c *Cluster) readLogCounters(ctx context.Context) (harness.Figures, error) {
	status, err := c.Status(ctx)
	var writes, entries uint64
	for _, n := range status.Nodes {
		writes += n.LogWrites
		entries += n.Batch.Entries
	}
	return harness.Figures{{Name: "log_writes", Value: float64(writes)}, {Name: "log_entries", Value: float64(entries)}}, err
}
