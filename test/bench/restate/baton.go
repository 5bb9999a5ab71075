package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// batonSystem is three `baton start` nodes with their default timing, and baton.ts.
type batonSystem struct {
	children
	program                string
	cluster                *localcluster.Cluster
	backendToken, appToken string
	app                    *proc.Process
}

func (b *batonSystem) start(ctx context.Context, dir string) (err error) {
	if b.cluster, err = localcluster.New(b.program, dir, 0); err != nil {
		return err
	}
	b.cluster.EnableWeb()
	b.cluster.SetProfile("lan")
	if err := b.cluster.Run(ctx); err != nil {
		return err
	}
	if b.backendToken, err = b.createToken(ctx, admin.RoleBackend); err != nil {
		return err
	}
	if b.appToken, err = b.createToken(ctx, admin.RoleApp); err != nil {
		return err
	}
	return b.startApp(ctx)
}

func (b *batonSystem) createToken(ctx context.Context, role string) (text string, err error) {
	err = b.cluster.WithAdmin(ctx, func(ctx context.Context, c *admin.Client) (err error) {
		text, _, err = c.CreateAPIToken(ctx, admin.APITokenRequest{Name: role, Role: role, Prefix: "counter:"})
		return err
	})
	return text, err
}

func (b *batonSystem) startApp(ctx context.Context) (err error) {
	log := filepath.Join(b.cluster.Dir, fmt.Sprintf("app%d.log", len(b.processes)+1))
	b.app, err = b.spawnApp(ctx, log, "baton.ts", "BATON_NODES="+strings.Join(b.cluster.WebURLs(), ","), "BATON_APP_TOKEN="+b.appToken)
	return err
}

func (b *batonSystem) deploy(ctx context.Context) error {
	old := b.app
	if err := b.startApp(ctx); err != nil {
		return err
	}
	return old.Stop(ctx)
}

func (b *batonSystem) endpoints() (endpoints []endpoint) {
	for _, url := range b.cluster.WebURLs() {
		endpoints = append(endpoints, endpoint{url + "/v1/sessions/counter:", "/calls/add?open", b.backendToken})
	}
	return endpoints
}

func (b *batonSystem) pids() (nodes, apps []int) {
	for _, n := range b.cluster.Nodes {
		nodes = append(nodes, n.Process.PID())
	}
	return nodes, []int{b.app.Pid()}
}

func (b *batonSystem) findLeader(ctx context.Context) (kill func(), err error) {
	status, err := b.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	leader := b.cluster.Node(status.Leader)
	if leader == nil {
		return nil, fmt.Errorf("the leader %q is no node", status.Leader)
	}
	return leader.Process.Kill, nil
}

func (b *batonSystem) close() {
	b.killAll()
	if b.cluster != nil {
		b.cluster.Close()
	}
}
