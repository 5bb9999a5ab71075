package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// lossTimeout bounds one loss, with the preparation of its callers.
const lossTimeout = time.Minute

// lose drops all packets of the node with a role. Each caller then writes at once, and its figure is the time until the
// write is acknowledged. settle is the time between the callers' first writes and the loss.
func (s *side) lose(ctx context.Context, role nodes.Role, settle time.Duration) (harness.Figures, error) {
	ctx, cancel := context.WithTimeout(ctx, lossTimeout)
	defer cancel() // ends the callers
	roles, err := s.cluster.Roles(ctx)
	if err != nil {
		return nil, err
	}
	victim := roles[role]
	survivor := roles[nodes.OtherFollower]
	callers := []struct {
		figure       string
		open         func(ctx context.Context, owner, entry *localcluster.Node) (writer, error)
		owner, entry *localcluster.Node
	}{
		{"go_ms", s.openInGo, victim, victim},
		{"http_ms", s.openOverHTTP, victim, survivor},
		{"page_ms", s.openInPage, victim, survivor},
		{"go_without_standby_ms", s.openWithoutStandby, victim, victim},
		{"page_at_lost_node_ms", s.openInPage, victim, victim},
		{"session_of_survivor_ms", s.openInGo, survivor, survivor},
	}
	writers := make([]writer, len(callers))
	for i, c := range callers {
		if writers[i], err = c.open(ctx, c.owner, c.entry); err == nil {
			err = writers[i]()
		}
		if err != nil {
			return nil, fmt.Errorf("preparing %s: %w", c.figure, err)
		}
	}
	if err := errors.Join(harness.Sleep(ctx, settle), s.machines[victim].disconnect()); err != nil {
		return nil, err
	}
	lost := time.Now()
	figures := make(harness.Figures, len(callers))
	var writes errgroup.Group
	for i, c := range callers {
		writes.Go(func() error {
			if err := writers[i](); err != nil {
				return fmt.Errorf("%s: %w", c.figure, err)
			}
			figures[i] = harness.Figure{Name: c.figure, Value: time.Since(lost).Seconds() * 1000}
			return nil
		})
	}
	if err := errors.Join(writes.Wait(), s.machines[victim].connect()); err != nil {
		return nil, err
	}
	return figures, s.cluster.WaitHealthy(ctx, localcluster.FormTimeout)
}
