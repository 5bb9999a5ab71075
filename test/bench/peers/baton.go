package main

import (
	"context"
	"path/filepath"

	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// batonSystem is three `baton start` nodes with their default timing, and an app.
type batonSystem struct {
	file    string // of the app, in the repository
	cluster *nodes.Cluster
	app     *counter.App
}

func (b *batonSystem) start(ctx context.Context, dir string) error {
	root, err := filepath.Abs("../../..")
	if err != nil {
		return err
	}
	script, err := counter.BundleFile(ctx, b.file, root, root, dir)
	if err != nil {
		return err
	}
	if b.cluster, err = nodes.Start(ctx, *batonProgram, dir, "lan"); err != nil {
		return err
	}
	b.app, err = counter.StartApp(ctx, b.cluster.Cluster, script)
	return err
}

func (b *batonSystem) deploy(ctx context.Context) error { return b.app.Deploy(ctx) }

func (b *batonSystem) endpoints() []counter.Endpoint { return b.app.Endpoints(b.cluster.Nodes) }

func (b *batonSystem) meters() []harness.Meter {
	return []harness.Meter{b.cluster.ProcessorMeter(), b.app.ProcessorMeter()}
}

func (b *batonSystem) findLeader(ctx context.Context) (kill func(), err error) {
	roles, err := b.cluster.Roles(ctx)
	if err != nil {
		return nil, err
	}
	return roles[nodes.Leader].Process.Kill, nil
}

func (b *batonSystem) close() {
	if b.app != nil {
		b.app.Close()
	}
	if b.cluster != nil {
		b.cluster.Close()
	}
}
