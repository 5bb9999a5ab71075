package main

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// side is a cluster of one build.
type side struct {
	name    string
	build   *build
	options harness.Options
	cluster *nodes.Cluster
	app     *counter.App // nil unless the benchmark http runs
	// cleanups close what the current benchmark keeps from turn to turn.
	cleanups []func()
}

// start runs the nodes and the app. Call close also after an error.
func (s *side) start(ctx context.Context) (err error) {
	s.cluster, err = nodes.Start(ctx, s.build.program, filepath.Join(s.build.dir, "nodes-"+s.name), "lan")
	if err == nil && s.build.script != "" {
		s.app, err = counter.StartApp(ctx, s.cluster.Cluster, s.build.script)
	}
	return err
}

// openForBenchmark opens sessions that stay until the current benchmark ends.
func (s *side) openForBenchmark(ctx context.Context, placement nodes.Placement) (*nodes.Sessions, error) {
	sessions, err := s.cluster.Open(ctx, placement)
	if err == nil {
		s.cleanups = append(s.cleanups, sessions.Close)
	}
	return sessions, err
}

func (s *side) endBenchmark() {
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
	s.cleanups = nil
}

func (s *side) close() {
	if s.app != nil {
		s.app.Close()
	}
	if s.cluster != nil {
		s.cluster.Close()
	}
}
