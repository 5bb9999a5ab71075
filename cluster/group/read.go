package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// methodTerm requests a voter's current term.
var methodTerm = peer.Method[*wire.TermReq, *wire.TermResp]{Name: "term", ServedBy: peer.NodeOfOwnCell}

// catchUpWait is how long a read on the leader waits for the state machine to reach the commit index. After that time
// the read commits a no-op and waits for the no-op instead; see awaitCatchUp.
const catchUpWait = 10 * time.Millisecond

// leaderLeaseTime is how long a leader answers reads from memory after a majority
// has confirmed its term. Each new leader waits that long before it answers
// anything, so it is short.
const leaderLeaseTime = 25 * time.Millisecond

// leaderLease lets a leader answer reads from its own replica for a short time, without contacting the other voters. It
// is unrelated to a worker's lease.
//
// A lease begins when a majority is known to be in the leader's term. Any later leader is thus elected after the lease
// began, and waits for the length of a lease before it answers anything (awaitFormerLeaderLease). By then the lease has
// ended, provided that the two clocks drift no more than package lease allows.
type leaderLease struct {
	// until is the end of the lease, as a time.Duration on the clock env.BootTime. It is 0 if there has been no lease.
	until atomic.Int64
	// renewed is true while a renewal of the lease is in flight, so that only one renewal runs at a time.
	renewed atomic.Bool
}

// extendLease makes the leader lease of r last until begun+leaderLeaseTime. begun is the time (env.BootTime) just
// before the leader sent the requests with which a majority has now confirmed its term. extendLease does nothing if
// Config.ConfirmedReads is set, or if the state machine does not use the leader lease.
func (g *Group) extendLease(r *Term, begun time.Duration) {
	if !g.cfg.Tuning.ConfirmedReads(g.cfg.ConfirmedReads) && g.fsm.UsesLeaderLease() {
		r.lease.until.Store(int64(begun + leaderLeaseTime))
	}
}

// CheckAndRenewLease reports whether the leader lease of the term r is valid, so that this node may answer a read from
// its own replica without asking the other voters. If more than half of the lease has passed, it also starts a renewal
// in the background. If it reports false, call ConfirmRead.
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

// awaitFormerLeaderLease makes a new leader sleep until any lease of an earlier leader must have ended. Until then the
// earlier leader may still answer reads from its replica, and would miss this leader's writes. It returns an error if
// the leadership ends first.
func (g *Group) awaitFormerLeaderLease(r *Term) error {
	if !g.fsm.UsesLeaderLease() {
		return nil
	}
	return env.Sleep(r.ctx, g.cfg.Clock, lease.StretchForDrift(leaderLeaseTime)+lease.Margin)
}

// awaitCatchUp waits until this node's state machine has applied all entries up to the index committed, and reports
// false if the wait fails. Raft does not pass some entries to the state machine, for example the first of a term, so
// the state machine may never report that index. After catchUpWait, awaitCatchUp therefore commits a no-op and waits
// for the no-op instead.
func (g *Group) awaitCatchUp(ctx context.Context, committed uint64) bool {
	soon, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	if g.WaitApplied(soon, committed) == nil {
		return true
	}
	return g.Barrier(ctx) == nil
}

// ConfirmRead makes a read on the leader linearizable without a lease, like Raft's ReadIndex. It notes the commit
// index, confirms with a majority that r is still the current term, and waits until that index is applied. If it
// returns true, this node's replica has every write that was acknowledged before the call.
//
// If a follower has forwarded the read, asker is the follower's id, and theirs is the follower's term at a time after
// the read had reached it. If that term is r's, the follower counts towards the majority without a request. For a local
// read, asker is empty, and a success also extends the leader lease.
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

// ConfirmTermWithQuorum asks the voters for their current Raft term, and reports whether a majority is still in the
// given term. If so, no leader of a later term was elected before the call. asker, if not empty, is the id of a server
// that has just reported its term as theirs; if the terms are equal, that server counts without a request.
//
// Raft's own VerifyLeader is not used, because it may accept responses to earlier requests. Voters change one at a
// time, so during a change the result holds for both the old and the new set of voters.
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

// confirmServerTerm asks the server with the given id for its Raft term, and reports whether it responded with the
// given term. The request has its own timeout, so it may outlive the read that caused it.
func (g *Group) confirmServerTerm(server string, term uint64) bool {
	ctx, cancel := context.WithTimeout(g.ctx, g.cfg.Timings.Call)
	defer cancel()
	resp, err := CallServer(ctx, g, server, methodTerm, &wire.TermReq{})
	return err == nil && resp.GetTerm() == term
}

// LeaderRoute returns where to send a request that only the leader can answer. local is true if this node leads.
// Otherwise addr is the leader's management address, or empty if no leader is known. ctx ends when this answer changes.
func (g *Group) LeaderRoute() (ctx context.Context, local bool, addr string) {
	to := g.prop.currentRoute()
	return to.ctx, to.isLocal(), to.addr
}

// Number returns the Raft term.
func (r *Term) Number() uint64 { return r.term }

// LeaseEnd returns the time, on the clock env.BootTime, until which the leader may answer reads without asking the
// other voters. It returns 0 if the leader has had no such lease in this term.
func (r *Term) LeaseEnd() time.Duration { return time.Duration(r.lease.until.Load()) }
