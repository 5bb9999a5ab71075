package main

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// outage is how long a node stays away. It is long enough for a fence.
const outage = 6 * time.Second

// faults take turns. turn counts the earlier injections of the same fault, and selects the node.
var faults = []struct {
	name   string
	inject func(ctx context.Context, c *cluster, turn int) error
}{
	{"kill a node", func(_ context.Context, c *cluster, turn int) error { return kill(c.Nodes[1+turn%2]) }},
	{"pause a node", func(_ context.Context, c *cluster, turn int) error { return pause(c.Nodes[turn%3]) }},
	{"kill the app", func(ctx context.Context, c *cluster, _ int) error { return c.app.Kill(ctx) }},
	{"kill the leader", func(ctx context.Context, c *cluster, _ int) error {
		leader, err := c.findLeader(ctx, c.Nodes[0])
		if err != nil {
			return err
		}
		return kill(leader)
	}},
	{"drain a node", func(ctx context.Context, c *cluster, turn int) error {
		name := c.Nodes[turn%3].Name
		err := c.operate(ctx, func(ctx context.Context, a *admin.Client) error {
			_, err := a.Drain(ctx, name, admin.DrainOptions{}, nil)
			return err
		})
		return errors.Join(err, c.operate(ctx, func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, name) }))
	}},
	{"kill two nodes", func(_ context.Context, c *cluster, _ int) error { return kill(c.Nodes[1:]...) }},
	{"pause the leader", func(ctx context.Context, c *cluster, _ int) error {
		leader, err := c.findLeader(ctx, nil)
		if err != nil {
			return err
		}
		return pause(leader)
	}},
	{"restart a node", func(_ context.Context, c *cluster, turn int) error {
		n := c.Nodes[2-turn%2]
		err := n.Process.Terminate(patience)
		n.Process = nil
		return err
	}},
}

func kill(nodes ...*localcluster.Node) error {
	for _, n := range nodes {
		n.Process.Kill()
		n.Process = nil
	}
	time.Sleep(outage)
	return nil
}

func pause(n *localcluster.Node) error {
	err := n.Process.Signal(syscall.SIGSTOP)
	time.Sleep(outage)
	return errors.Join(err, n.Process.Signal(syscall.SIGCONT))
}

// findLeader returns the leader. If that is the spared node, it transfers the leadership first.
func (c *cluster) findLeader(ctx context.Context, spared *localcluster.Node) (leader *localcluster.Node, err error) {
	err = c.operate(ctx, func(ctx context.Context, a *admin.Client) error {
		st, err := a.Status(ctx)
		if leader = c.Node(st.Leader); leader == nil {
			return errors.Join(errors.New("no node leads"), err)
		} else if leader == spared {
			return errors.Join(errors.New("the spared node leads"), a.TransferLeader(ctx))
		}
		return nil
	})
	return leader, err
}
