package server

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cluster/contact"
	"github.com/baton-cluster/baton/internal/wire"
)

var (
	errDiskFull = wire.Errorf(wire.Code_UNAVAILABLE, "the disk of this node is full: try another node")
	errCutOff   = wire.Errorf(wire.Code_UNAVAILABLE, "this node is cut off from the other nodes: try another node")
	errNoLeader = wire.Errorf(wire.Code_UNAVAILABLE, "this node cannot reach a quorum: try another node")
)

// electionWait is how long a client waits for a node that has lost its leader to find one.
const electionWait = time.Second

// staleness tells whether a node may have missed entries of the log: its disk is full or hangs, it is fenced, or it has lost
// a direction of its link with the leader. Revocations do not wait for such a node. But it may still reach other nodes,
// and so could commit and read for a caller whose access has ended (P7).
type staleness struct {
	hasLeader   func() bool
	contact     func() contact.Status
	untilCutOff func() context.Context
	disk        func() wire.DiskState
	// checkServing and catchUp are CheckServing and CatchUpPassively of the worker's router.
	checkServing func() error
	catchUp      func(context.Context) error
}

// isStale reports whether the node is stale although it has a leader. Without a leader, operators must still get in.
func (s *staleness) isStale() bool {
	return (s.checkDisk() != nil || s.checkServing() != nil || s.contact().Loss != 0) && s.hasLeader()
}

// followsLeader reports whether the node has a leader, and applies its entries.
func (s *staleness) followsLeader() bool { return s.hasLeader() && !s.isStale() }

func (s *staleness) checkDisk() error {
	if s.disk() == wire.DiskFull {
		return errDiskFull
	}
	return nil
}

// checkLog returns UNAVAILABLE if it is certain that the node does not follow the log, while other nodes do.
func (s *staleness) checkLog() error {
	if s.contact().CutOff {
		return errCutOff
	}
	return s.checkDisk()
}

// confirm returns UNAVAILABLE if the node must not judge a client's credential by its own state.
func (s *staleness) confirm(ctx context.Context) error {
	if s.contact().Loss == 0 && !s.isStale() {
		return nil
	}
	if err := s.checkLog(); err != nil {
		return err
	}
	if s.contact().Loss == 0 {
		return s.catchUpUntilCutOff(ctx)
	}
	// The node may be the only one without a leader. Its callers must not wait here for long.
	if s.checkServing() != nil {
		return errNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, electionWait)
	defer cancel()
	return s.catchUpUntilCutOff(ctx)
}

func (s *staleness) catchUpUntilCutOff(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.untilCutOff(), cancel)()
	return s.catchUp(ctx)
}

// confirmForOperator is confirm for the dashboard, which must also work in an outage of the whole cell.
func (s *staleness) confirmForOperator(ctx context.Context) error {
	if !s.hasLeader() && !s.contact().CutOff {
		return nil
	}
	return s.confirm(ctx)
}

func (n *Node) newStaleness() *staleness {
	return &staleness{
		hasLeader: n.hasLeader, contact: n.cluster.Contact, untilCutOff: n.cluster.UntilCutOff, disk: n.volume.State,
		// The worker is constructed later, and before a port serves.
		checkServing: func() error { return n.worker.Router().CheckServing() },
		catchUp:      func(ctx context.Context) error { return n.worker.Router().CatchUpPassively(ctx) },
	}
}

func (n *Node) hasLeader() bool {
	id, _ := n.cluster.Leader()
	return id != ""
}
