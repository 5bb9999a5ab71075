// Package nodes is Baton as one side of a benchmark: three real nodes, and sessions at fixed places.
package nodes

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// Cluster is three nodes with a web port. They move no session by themselves.
type Cluster struct {
	*localcluster.Cluster
	opened int // sessions so far
}

// Start runs the nodes with a program and a timing profile. An empty dir means a temporary directory.
// The functions prepare may change the flags of the nodes before they start.
func Start(ctx context.Context, program, dir, profile string, prepare ...func(*Cluster) error) (*Cluster, error) {
	c, err := localcluster.New(program, dir, 0)
	if err != nil {
		return nil, err
	}
	c.EnableWeb()
	c.AddFlags("--set=spread=off")
	c.SetProfile(profile)
	cluster := &Cluster{Cluster: c}
	for _, step := range append(prepare, func(c *Cluster) error { return c.RunBuild(ctx, program) }) {
		if err := step(cluster); err != nil {
			c.Close()
			return nil, err
		}
	}
	return cluster, nil
}

// RunBuild is Run for a program that may be an earlier build, in which the rules for logins are flags. An empty program
// is this one.
func (c *Cluster) RunBuild(ctx context.Context, program string) error {
	if program == "" {
		return c.Run(ctx)
	}
	help, err := exec.CommandContext(ctx, program, "start", "--help").CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s start --help: %w", program, err)
	}
	if strings.Contains(string(help), "--auth-audience") {
		for _, n := range c.Nodes {
			for i, arg := range n.Args {
				n.Args[i] = strings.Replace(arg, "--set=auth", "--auth", 1)
			}
		}
	}
	return c.Run(ctx)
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
