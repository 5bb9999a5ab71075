package group

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// hashicorp/raft's leadership transfer can get stuck (v1.8.0, Raft.leadershipTransfer). During a transfer, Raft refuses
// writes until the target has the whole log. If the target's replication has not yet processed the notification of an
// earlier transfer, the new transfer waits for it, and waits forever if this leadership ends meanwhile. From then on
// Raft refuses every write whenever this node leads.
//
// So leadership is transferred only to a server that responds and has caught up. After a failed transfer, the same
// server is tried again only once it has the entries that it lacked. A node that gets stuck anyway stops
// (checkStuckTransfer).

// TransferLeadership transfers leadership to a voter that answers and has the log.
// Errors: NOT_LEADER if this node does not lead, NO_TARGET if no other voter
// can lead, UNAVAILABLE if the transfer failed.
func (g *Group) TransferLeadership(ctx context.Context) error {
	return g.transferIf(ctx, func(serverStatus) error { return nil })
}

// TransferLeadershipTo is TransferLeadership for the voter with the given id.
func (g *Group) TransferLeadershipTo(ctx context.Context, id string) error {
	return g.transferIf(ctx, func(s serverStatus) error {
		if s.id != id {
			return errors.New("another server is wanted")
		}
		return nil
	})
}

// transferIf transfers leadership to a voter that responds, has caught up, and is accepted by the callback check. The
// callback gets each candidate's status, and returns nil to accept the candidate, or the reason to reject it. The
// errors are those of TransferLeadership.
func (g *Group) transferIf(ctx context.Context, check func(serverStatus) error) error {
	g.lead.mu.Lock()
	r := g.lead.now
	g.lead.mu.Unlock()
	if r == nil || g.raft.State() != raft.Leader {
		_, addr := g.Leader()
		return ErrNotLeader(addr)
	}
	newLeader, err := g.chooseSuccessor(ctx, r, check)
	if err != nil {
		return err
	}
	err = g.AwaitRaftCall(ctx, func() error {
		g.lead.recordSuccessor(r, newLeader.ID)
		g.trans.Expedite() // Raft refuses writes until the successor has the whole log
		err := g.raft.LeadershipTransferToServer(raft.ServerID(newLeader.ID), raft.ServerAddress(newLeader.Addr)).Error()
		if err != nil {
			g.lead.recordSuccessor(r, "")
			r.recordFailedTransfer(newLeader.ID, g.raft.LastIndex())
		}
		return err
	})
	if err != nil && !errors.Is(err, ctx.Err()) {
		return wire.Errorf(wire.Code_UNAVAILABLE, "leadership transfer failed: %v", err)
	}
	return err
}

// chooseSuccessor chooses the target of a leadership transfer. It requests the status of all other voters in parallel,
// and returns the first voter that has caught up, can reach the other voters, has free disk space, and for which the
// callback check returns nil. It fails with NO_TARGET if there is no other voter, and with UNAVAILABLE, listing each
// voter's reason, if none qualifies.
func (g *Group) chooseSuccessor(ctx context.Context, r *Term, check func(serverStatus) error) (Server, error) {
	type answer struct {
		s   Server
		err error // why the voter cannot take over
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)() // Close waits for the requests
	// Until the local sync, Raft does not see that other servers have the newest
	// entries (cluster/raftlog/deferredsync.go).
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

// recordFailedTransfer records that a leadership transfer to the server with the given id has failed, together with the
// leader's last log index at that time. chooseSuccessor skips the server until its log has reached that index.
func (r *Term) recordFailedTransfer(id string, last uint64) {
	r.offers.Lock()
	defer r.offers.Unlock()
	if r.offered == nil {
		r.offered = map[string]uint64{}
	}
	r.offered[id] = last
}

// lastFailedTransfer returns the leader's last log index at the time when a leadership transfer to the given server
// last failed, or 0 if no transfer to that server has failed in this term.
func (r *Term) lastFailedTransfer(id string) uint64 {
	r.offers.Lock()
	defer r.offers.Unlock()
	return r.offered[id]
}

// checkStuckTransfer inspects the error of the barrier with which a new leader begins its term, and returns the error
// unchanged. If Raft has been refusing the barrier with ErrLeadershipTransferInProgress for longer than a transfer can
// take, Raft is stuck for good, and checkStuckTransfer stops the node.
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
