package group

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/raft/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// hashicorp/raft's leadership transfer can get stuck (v1.8.0,
// Raft.leadershipTransfer). Raft refuses writes until the target has the whole
// log. A transfer to a server that has not yet processed the previous
// transfer's notification waits for that, forever if this leadership ends
// meanwhile. From then on Raft refuses every write whenever this node leads. So
// leadership is transferred only to a server that responds and has the log, and
// after a failure only once that server has the entries that it lacked. A node
// that gets stuck anyway stops (checkStuckTransfer).

// TransferLeadership transfers leadership to a voter that answers and has the log.
// Errors: NOT_LEADER if this node does not lead, NO_TARGET if no other voter
// can lead, UNAVAILABLE if the transfer failed.
func (g *Group) TransferLeadership(ctx context.Context) error {
	return g.transferIf(ctx, func(serverStatus) error { return nil })
}

// transferToFasterDisk is TransferLeadership to a voter whose disk is no slower than slow, and has as much room.
func (g *Group) transferToFasterDisk(ctx context.Context, slow float64) error {
	return g.transferIf(ctx, func(w serverStatus) error {
		switch {
		case w.slow > slow:
			return errors.New("its disk is slow, too")
		case w.disk > g.DiskState():
			return errors.New("its disk is low")
		}
		return nil
	})
}

// transferIf is TransferLeadership to a voter for whose status check returns nil.
func (g *Group) transferIf(ctx context.Context, check func(serverStatus) error) error {
	g.lead.mu.Lock()
	r := g.lead.now
	g.lead.mu.Unlock()
	if r == nil || g.raft.State() != raft.Leader {
		_, addr := g.Leader()
		return ErrNotLeader(addr)
	}
	heir, err := g.chooseSuccessor(ctx, r, check)
	if err != nil {
		return err
	}
	err = g.AwaitRaftCall(ctx, func() error {
		g.trans.Expedite() // Raft refuses writes until the successor has the whole log
		err := g.raft.LeadershipTransferToServer(raft.ServerID(heir.ID), raft.ServerAddress(heir.Addr)).Error()
		if err != nil {
			r.recordFailedTransfer(heir.ID, g.raft.LastIndex())
		}
		return err
	})
	if err != nil && !errors.Is(err, ctx.Err()) {
		return wire.Errorf(wire.Code_UNAVAILABLE, "leadership transfer failed: %v", err)
	}
	return err
}

// chooseSuccessor returns the first responding voter that may be offered leadership, and that
// passes check.
func (g *Group) chooseSuccessor(ctx context.Context, r *Term, check func(serverStatus) error) (Server, error) {
	type answer struct {
		s   Server
		err error // why the voter cannot take over
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)() // Close waits for the requests
	// Until the local sync, Raft does not see that other servers have the newest
	// entries (internal/raft/raftlog/deferredsync.go).
	if err := g.log.WaitForSync(ctx.Done()); err != nil {
		return Server{}, wire.Errorf(wire.Code_UNAVAILABLE, "leadership transfer failed: %v", err)
	}
	answers, asked := make(chan answer), 0
	for _, s := range g.Servers() {
		if !s.Voter || s.ID == g.cfg.ID {
			continue
		}
		ask := func() {
			w, err := g.requestStatus(ctx, s)
			switch {
			case err != nil:
			case !w.caughtUp() || w.last < r.lastFailedTransfer(s.ID):
				err = errors.New("it does not have the whole log yet")
			case w.outOfContact:
				err = errors.New("it cannot connect to the other voters")
			case w.disk == wire.DiskFull:
				err = errors.New("its disk is full")
			case g.trans.LastHeartbeatFailed(raft.ServerID(s.ID), g.raft.CurrentTerm()):
				err = transport.ErrAway // the transport holds back its requests, and Raft would wait
			default:
				err = check(w)
			}
			select {
			case answers <- answer{s, err}:
			case <-ctx.Done():
			}
		}
		if !g.GoUnlessClosing(ask) {
			return Server{}, ErrClosing()
		}
		asked++
	}
	if asked == 0 {
		return Server{}, wire.Errorf(wire.Code_NO_TARGET, "there is no other voter to lead")
	}
	var whys []string
	for range asked {
		select {
		case a := <-answers:
			if a.err == nil {
				return a.s, nil
			}
			whys = append(whys, fmt.Sprintf("server %s: %v", a.s.ID, a.err))
		case <-ctx.Done():
			return Server{}, ctx.Err()
		}
	}
	return Server{}, wire.Errorf(wire.Code_UNAVAILABLE, "leadership transfer failed: %s", strings.Join(whys, "; "))
}

// recordFailedTransfer records a failed leadership transfer to a server, and the last log index at
// that time.
func (r *Term) recordFailedTransfer(id string, last uint64) {
	r.offers.Lock()
	defer r.offers.Unlock()
	if r.offered == nil {
		r.offered = map[string]uint64{}
	}
	r.offered[id] = last
}

// lastFailedTransfer returns the last log index at the failed transfer to a server, or 0 if there
// was none.
func (r *Term) lastFailedTransfer(id string) uint64 {
	r.offers.Lock()
	defer r.offers.Unlock()
	return r.offered[id]
}

// checkStuckTransfer checks the result of a term's first entry. It stops the node if Raft reports a
// leadership transfer in progress for longer than a transfer can take.
func (g *Group) checkStuckTransfer(r *Term, err error) error {
	if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		return err
	}
	now := g.cfg.Clock.Now()
	if r.trapped == 0 {
		r.trapped = now
	}
	if limit := g.cfg.Timings.RPC + g.cfg.Timings.Election; now-r.trapped > limit {
		g.StopOnFatalError(
			wire.Errorf(
				wire.Code_INTERNAL,
				"raft has refused writes for %v, as if a leadership transfer were in progress: this node stops; start it again",
				limit,
			),
		)
	}
	return err
}
