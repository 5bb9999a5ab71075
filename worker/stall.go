package worker

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// A worker whose log does not answer cannot tell whether it is cut off, or whether the whole cluster stalls. In the first
// case its clients must go to other nodes. In the second, no node can serve them, and their return is work at the worst
// moment. So the worker sends a client away only when staying has a cost for that client:
//
//   - While the lease holds, no other node could serve the sessions, and all clients stay.
//   - In a stall, the clients that wait for a response are sent away. Their requests stay in flight.
//   - Idle clients would miss the pushes of a new owner, so they follow when the worker counts as cut off.
//
// A client that is sent away keeps its attachment, and returns to it without a command; see stall_return.go.

var errStalled = wire.Errorf(wire.Code_UNAVAILABLE, "this node cannot reach a quorum: try another node")

// watchProgress sends clients to other nodes when the log does not answer. It runs until the worker is closed.
func (w *Worker) watchProgress() {
	wasCutOff, hasIdleClients := false, false
	for env.Sleep(w.ctx, w.cfg.Clock, w.progress.checkEvery()) == nil {
		if w.progress.check(w.cfg.Clock.Now(), w.cfg.Awake.Now(), w.hasLease(w.Incarnation())) {
			w.stallBegan.wakeAll()
			sent, _ := w.sendClientsAway((*session).owesResponse)
			w.cfg.Logger.Warn(
				"the log does not answer: sending the clients that wait to other nodes",
				"limit", w.cfg.StallAfter,
				"clients", sent,
			)
		}
		if w.progress.needsProbe() {
			w.probeLog()
		}
		elapsed, isCutOff := w.progress.cutOffFor()
		if isCutOff && !wasCutOff {
			w.cfg.Logger.Warn("this node seems cut off: sending its idle clients to other nodes", "limit", cutOffAfter)
			hasIdleClients = true
		}
		wasCutOff = isCutOff
		if isCutOff && hasIdleClients {
			_, kept := w.sendClientsAway(func(_ *session, q *queue) bool { return q.att.slotInSpread() <= elapsed })
			hasIdleClients = kept > 0
		}
	}
}

// hasLease reports whether the given incarnation is the current one and holds its lease, even on a node that is
// configured not to answer queries under a lease.
func (w *Worker) hasLease(incarnation uint64) bool {
	if w.cfg.HasLease == nil {
		_, holds := w.leaseLeft(incarnation)
		return holds
	}
	return incarnation != 0 && incarnation == w.Incarnation() && w.cfg.HasLease(incarnation)
}

// probeLog proposes a ReadMarker command only to see whether the log answers. A worker with only idle clients would
// otherwise not notice an outage.
func (w *Worker) probeLog() {
	self := w.selfAsOwner()
	if self.GetIncarnation() == 0 {
		return
	}
	w.propose([]*wire.Command{newMarker(self)}, func([]*wire.Result, error) {})
}

// sendClientsAway ends the streams of the clients that the callback selects, so that they try another node. It returns
// how many clients it has sent away, and how many it has kept. The callback runs with the session's mutex held.
func (w *Worker) sendClientsAway(isDue func(*session, *queue) bool) (sent, kept int) {
	for _, s := range w.allSessions() {
		s.mu.Lock()
		for q := range s.clients() {
			switch {
			case q.att.awaited:
			case isDue(s, q):
				s.sendAway(q.att)
				sent++
			default:
				kept++
			}
		}
		s.mu.Unlock()
	}
	return sent, kept
}

// owesResponse reports whether a client waits for a response. s.mu is held.
func (s *session) owesResponse(q *queue) bool {
	return len(q.bySeq) > 0 || q.att.pendingQueries > 0 || q.leaving || s.streams.HasMessagesOf(q.att) ||
		slices.ContainsFunc(s.held, func(h held) bool { return h.att == q.att })
}

// sendAway ends a client's stream with UNAVAILABLE, because the log does not answer. The client stays attached, so it
// can return without a commit. s.mu is held.
func (s *session) sendAway(att *attachment) {
	att.awaited = true
	s.w.counters.add(ClientSentAway)
	s.disconnectClient(att, errStalled)
}

// slotInSpread returns a delay between zero and the period over which clients spread their reconnects. The delay is a
// hash of the client's id, so idle clients are sent away at evenly spread times.
func (a *attachment) slotInSpread() time.Duration {
	return time.Duration(xxhash.Sum64(a.client) % uint64(a.spread+1))
}

// Stalled reports whether this node seems unable to reach the log: its proposals have had no result for
// Config.StallAfter, and it has no lease.
func (w *Worker) Stalled() bool { return w.progress.isStalled() }

// KeepsIdleClients reports whether clients that only wait for pushes should stay at this node. It is true during a short
// stall, and false if the node is fenced or has been without a majority for ten seconds.
func (w *Worker) KeepsIdleClients() bool {
	_, isCutOff := w.progress.cutOffFor()
	return !isCutOff && w.Incarnation() != 0
}
