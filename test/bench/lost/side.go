package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// side is a build with its three nodes, in the default profile.
type side struct {
	name, program string
	subnet        int

	cluster  *nodes.Cluster
	machines map[*localcluster.Node]machine
	token    string // of a back end
	opened   int    // sessions so far
}

// start runs the nodes, each on a machine of its own. wrapper is a command that runs the program, or nil.
func (s *side) start(ctx context.Context, dir string, wrapper []string) error {
	program, err := filepath.Abs(s.program)
	if err != nil {
		return err
	}
	c, err := localcluster.New("ip", dir, 0)
	if err != nil {
		return err
	}
	s.cluster = &nodes.Cluster{Cluster: c}
	c.EnableWeb()
	c.AddFlags("--set=spread=off", "--set=trusted-proxies=192.0.2.1") // any build then serves other machines without TLS
	c.SetProfile("lan")
	c.SetLogLevel("info")
	s.machines = map[*localcluster.Node]machine{}
	var addresses []string // pairs of old and new
	for i, n := range c.Nodes {
		m := machine{name: s.name + "-" + n.Name, ip: fmt.Sprintf("10.77.%d.%d", s.subnet, i+1)}
		if err := m.create(); err != nil {
			return err
		}
		s.machines[n] = m
		for _, addr := range []*string{&n.User, &n.Mgmt} {
			moved := strings.Replace(*addr, localcluster.Host, m.ip, 1)
			addresses = append(addresses, *addr, moved)
			*addr = moved
		}
	}
	for n, m := range s.machines {
		for i, arg := range n.Args {
			n.Args[i] = strings.NewReplacer(addresses...).Replace(arg)
		}
		n.Args = slices.Concat([]string{"netns", "exec", m.name}, wrapper, []string{program}, n.Args)
	}
	if err := s.cluster.RunBuild(ctx, program); err != nil {
		return err
	}
	return c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		s.token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "bench", Role: admin.RoleBackend})
		return err
	})
}

func (s *side) close() {
	if s.cluster != nil {
		s.cluster.Close()
	}
}

// idle measures the processor time of the nodes without any client. An operation is one second.
func (s *side) idle(ctx context.Context) (harness.Figures, error) {
	const seconds = 3
	return harness.PerOperation(ctx, []harness.Meter{s.cluster.ProcessorMeter()}, func() (int, error) {
		return seconds, harness.Sleep(ctx, seconds*time.Second)
	})
}
