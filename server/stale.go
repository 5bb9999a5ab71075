package server

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
)

var errDiskFull = wire.Errorf(wire.Code_UNAVAILABLE, "the disk of this node is full: try another node")

// staleness tells whether a node reaches its cluster, but may not apply the log: its disk is full or hangs, or it is
// fenced. Revocations do not wait for such a node. Unlike a node that is cut off, it could still commit and read for a
// caller whose access has ended (P7).
type staleness struct {
	hasLeader func() bool
	disk      func() wire.DiskState
	// checkServing and catchUp are CheckServing and CatchUpPassively of the worker's router.
	checkServing func() error
	catchUp      func(context.Context) error
}

func (s *staleness) isStale() bool {
	return (s.checkDisk() != nil || s.checkServing() != nil) && s.hasLeader()
}

// followsLeader reports whether the node has a leader, and applies its entries.
func (s *staleness) followsLeader() bool { return s.hasLeader() && !s.isStale() }

func (s *staleness) checkDisk() error {
	if s.disk() == wire.DiskFull {
		return errDiskFull
	}
	return nil
}

// confirm returns UNAVAILABLE if the node must not judge a credential by its own state.
func (s *staleness) confirm(ctx context.Context) error {
	if !s.isStale() {
		return nil
	}
	if err := s.checkDisk(); err != nil {
		return err
	}
	return s.catchUp(ctx)
}

func (n *Node) newStaleness() *staleness {
	return &staleness{
		hasLeader: n.hasLeader, disk: n.volume.State,
		// The worker is constructed later, and before a port serves.
		checkServing: func() error { return n.worker.Router().CheckServing() },
		catchUp:      func(ctx context.Context) error { return n.worker.Router().CatchUpPassively(ctx) },
	}
}

func (n *Node) hasLeader() bool {
	id, _ := n.cluster.Leader()
	return id != ""
}
