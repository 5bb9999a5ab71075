package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/lease"
	"github.com/baton-cluster/baton/internal/wire"
)

// methodTerm requests a voter's current term.
var methodTerm = peer.Method[*wire.TermReq, *wire.TermResp]{Name: "term", ServedBy: peer.NodeOfOwnCell}

// catchUpWait is how long a read waits for the state machine before it proposes a barrier.
const catchUpWait = 10 * time.Millisecond

// leaderLeaseTime is how long a leader answers reads from memory after a majority
// has confirmed its term. Each new leader waits that long before it answers
// anything, so it is short.
const leaderLeaseTime = 25 * time.Millisecond

// leaderLease lets a leader answer reads without contacting the other voters.
//
// When the lease began, a majority was in the leader's term. A later leader was therefore
// elected after that, and answers nothing before awaitFormerLeaderLease returns. By then the lease
// has ended, for any two clocks whose rates differ as much as package lease allows.
type leaderLease struct {
	until   atomic.Int64 // the lease's end on the boot-time clock; 0 if there was no lease
	renewed atomic.Bool  // a renewal is in flight
}

// extendLease records that a majority confirmed the term at some time after
// begun. There is no lease unless the state machine has leased reads, so that
// other groups never wait for a lease to end.
func (g *Group) extendLease(r *Term, begun time.Duration) {
	if !g.cfg.ConfirmedReads && g.fsm.UsesLeaderLease() {
		r.lease.until.Store(int64(begun + leaderLeaseTime))
	}
}

// CheckAndRenewLease reports whether the leader lease of r is valid. It starts a renewal once
// half the lease has passed.
func (g *Group) CheckAndRenewLease(r *Term) bool {
	left := r.LeaseEnd() - env.BootTime(g.cfg.Clock)
	if left <= 0 {
		return false
	}
	if left < leaderLeaseTime/2 && r.lease.renewed.CompareAndSwap(false, true) {
		renew := func() {
			defer r.lease.renewed.Store(false)
			begun := env.BootTime(g.cfg.Clock)
			if g.ConfirmTermWithQuorum(r.ctx, r.term, "", 0) {
				g.extendLease(r, begun)
			}
		}
		if !g.GoUnlessClosing(renew) {
			r.lease.renewed.Store(false)
		}
	}
	return true
}

// awaitFormerLeaderLease returns when no former leader answers from memory any more.
func (g *Group) awaitFormerLeaderLease(r *Term) error {
	if !g.fsm.UsesLeaderLease() {
		return nil
	}
	return env.Sleep(r.ctx, g.cfg.Clock, lease.StretchForDrift(leaderLeaseTime)+lease.Margin)
}

// awaitCatchUp waits until this node's state machine has applied all entries up to
// committed. Raft does not pass some entries to the state machine, for example
// the first of a term. If the last entry is such an entry, a barrier after it
// proves that all earlier entries are applied.
func (g *Group) awaitCatchUp(ctx context.Context, committed uint64) bool {
	soon, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	if g.WaitApplied(soon, committed) == nil {
		return true
	}
	return g.Barrier(ctx) == nil
}

// ConfirmRead reports whether this node's state has all writes acknowledged
// before the call. The requesting server, asker, was in term theirs after the
// read had arrived.
//
// All acknowledged entries are at or below the commit index: this term commits before it
// responds, it began with the entries of earlier terms applied, and no later term had begun.
func (g *Group) ConfirmRead(ctx context.Context, r *Term, asker string, theirs uint64) bool {
	committed, begun := g.raft.CommitIndex(), env.BootTime(g.cfg.Clock)
	if !g.ConfirmTermWithQuorum(ctx, r.term, asker, theirs) || !g.awaitCatchUp(ctx, committed) {
		return false
	}
	if asker == "" { // the term that another server reported may be older than begun
		g.extendLease(r, begun)
	}
	return true
}

func (g *Group) serveTerm(context.Context, *wire.TermReq) (*wire.TermResp, error) {
	return &wire.TermResp{Node: g.cfg.ID, Term: g.raft.CurrentTerm()}, nil
}

// ConfirmTermWithQuorum reports whether a majority of the voters is still in term. If
// so, no leader of a later term was elected before the call. The server asker
// is known to have been in term theirs, so it needs no request if theirs equals
// term. Raft's own VerifyLeader is not used, because it may accept responses to
// earlier requests. Voters change one at a time, so the result holds for both
// the old and the new set of voters.
func (g *Group) ConfirmTermWithQuorum(ctx context.Context, term uint64, asker string, theirs uint64) bool {
	if g.raft.CurrentTerm() != term {
		return false
	}
	voters := g.VoterConfigs().Logged.Voters
	var agree int
	var ask []string
	for _, id := range voters {
		switch {
		case id == g.cfg.ID || id == asker && theirs == term:
			agree++
		default:
			ask = append(ask, id)
		}
	}
	if agree > len(voters)/2 {
		return true
	}
	answers := make(chan bool, len(ask))
	for _, id := range ask {
		runs := g.GoUnlessClosing(func() { answers <- g.confirmServerTerm(id, term) })
		if !runs {
			return false
		}
	}
	for range ask {
		select {
		case yes := <-answers:
			if yes {
				agree++
			}
		case <-ctx.Done():
			return false
		}
		if agree > len(voters)/2 {
			return true
		}
	}
	return false
}

// confirmServerTerm requests a server's term and compares it. It may outlive the read that started
// it.
func (g *Group) confirmServerTerm(server string, term uint64) bool {
	ctx, cancel := context.WithTimeout(g.ctx, g.cfg.Timings.Call)
	defer cancel()
	resp, err := CallServer(ctx, g, server, methodTerm, &wire.TermReq{})
	return err == nil && resp.GetNode() == server && resp.GetTerm() == term
}

// LeaderRoute returns where a leader read has to go: to this node if local, otherwise to
// addr, which is empty if there is no leader. ctx ends when the route changes.
func (g *Group) LeaderRoute() (ctx context.Context, local bool, addr string) {
	to := g.prop.currentRoute()
	return to.ctx, to.isLocal(), to.addr
}

// Number returns the Raft term.
func (r *Term) Number() uint64 { return r.term }

// LeaseEnd returns when the term's leader lease ends, by the boot-time clock; 0 if it has had no
// lease.
func (r *Term) LeaseEnd() time.Duration { return time.Duration(r.lease.until.Load()) }
