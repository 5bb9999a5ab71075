package main

import (
	"context"
	"path/filepath"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// batonSide is three nodes of one program.
type batonSide struct {
	*nodes.Cluster
	label      string
	redisAddrs []string
	httpAddrs  map[string]string // by the node's name
}

func startBaton(ctx context.Context, label, program, dir string) (b *batonSide, err error) {
	b = &batonSide{label: label, httpAddrs: map[string]string{}}
	b.Cluster, err = nodes.Start(ctx, program, filepath.Join(dir, label), "lan", b.addFlags)
	return b, err
}

func (b *batonSide) addFlags(c *nodes.Cluster) (err error) {
	if *memoryLimit != "" {
		c.AddFlags("--memory-limit", *memoryLimit)
	}
	if *profileDir != "" {
		ports, err := localcluster.FindPorts(0)
		if err != nil {
			return err
		}
		for i, n := range c.Nodes {
			b.httpAddrs[n.Name] = localcluster.HostPort(ports[i].User)
			n.Args = append(n.Args, "--http", b.httpAddrs[n.Name])
		}
	}
	b.redisAddrs, err = c.EnableRedis()
	return err
}

func (b *batonSide) name() string { return b.label }

func (b *batonSide) meters() []harness.Meter { return b.Meters() }

func (b *batonSide) servers(ctx context.Context) (servers []server, err error) {
	roles, err := b.Roles(ctx)
	for _, n := range roles {
		servers = append(servers, server{pid: n.Process.PID(), httpAddr: b.httpAddrs[n.Name]})
	}
	return servers, err
}

// restart stops all nodes, and starts them again.
func (b *batonSide) restart(ctx context.Context) error {
	b.Stop(true)
	return b.Run(ctx)
}
