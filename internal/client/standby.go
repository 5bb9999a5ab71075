package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// standbyWithin spreads the first streams of sessions to their successors over time.
	standbyWithin = 500 * time.Millisecond
	// If the owner reports that few sessions get a new successor, the stream is opened after standbySoon, and within as long
	// again. The calls that have waited for the move or failover go first.
	standbySoon = 50 * time.Millisecond
	// Otherwise a later successor is new for many sessions, because a node has just crashed or is being drained. Calls wait for
	// the nodes then, and no call waits for these streams. So they are opened after standbyAgainAfter, within
	// standbyAgainWithin, unless the owner falls silent; see silence.go.
	standbyAgainAfter  = time.Second
	standbyAgainWithin = 2 * time.Second
	// standbyRetryMin and standbyRetryMax bound the wait before a refused or
	// broken standby stream is opened again.
	standbyRetryMin = 500 * time.Millisecond
	standbyRetryMax = 30 * time.Second
	// standbyTimeouts times attemptTimeout is how long the client waits for the frame Attached on its standby stream,
	// once another node has named the successor as the owner.
	standbyTimeouts = 2
)

// standby is the stream to the successor: the node that takes the session if
// its owner is lost. The owner names it in advance. The stream is silent until
// the owner is lost; then the successor sends first: Attached, or Redirect if
// another node has become the owner. With ClientConfig.Standby the stream is
// permanent. While there is none, tickOwner opens it on demand, and the owner's
// next response closes it unless it is permanent.
//
// The stream only shortens a failover: the lookup works without it.
type standby struct {
	cfg *machineConfig
	out *actionQueue

	successor *wire.NodeInfo // nil: none is known
	route     *route
	openAt    time.Duration // when to open a permanent stream; 0: it is open, or not wanted
	failures  int
	hasStood  bool // a successor has accepted a stream before
	isSoon    bool // see wire.Successor.StandBySoon
}

// standing reports whether the successor has accepted the stream.
func (s *standby) standing() bool { return s.route != nil && s.route.accepted }

// isOnDemand reports whether a silent owner is a reason to open the stream now.
func (s *standby) isOnDemand() bool {
	return s.successor != nil && s.route == nil && s.failures == 0
}

// plan schedules a permanent stream, if it is wanted and missing.
func (s *standby) plan(now time.Duration) {
	s.openAt = 0
	if !s.cfg.standby || s.successor == nil || s.route != nil {
		return
	}
	switch {
	case s.isSoon:
		s.openAt = now + standbySoon + s.cfg.jitter(standbySoon)
	case s.hasStood:
		s.openAt = now + standbyAgainAfter + s.cfg.jitter(standbyAgainWithin)
	default:
		s.openAt = now + 1 + s.cfg.jitter(standbyWithin)
	}
	s.out.wakeAt(s.openAt)
}

// drop closes the stream, if there is one.
func (s *standby) drop() {
	s.out.drop(s.route)
	s.route = nil
}

// fail closes a stream that broke or was refused. A permanent stream is opened
// again after a backoff, and within the reconnect window spread.
func (s *standby) fail(now, spread time.Duration, err error) {
	s.out.reportAttempt(s.route, err)
	s.drop()
	s.failures++
	s.openAt = 0
	if s.cfg.standby && s.successor != nil {
		s.openAt = now + max(s.cfg.backoff(s.failures, standbyRetryMin, standbyRetryMax), s.cfg.jitter(spread+1))
		s.out.wakeAt(s.openAt)
	}
}

// release closes a stream that was opened on demand, because the owner has
// responded.
func (s *standby) release() {
	if !s.cfg.standby {
		s.drop()
		s.failures = 0
	}
}

// reconnectDelay returns the wait before the lookup when all clients of the
// owner have lost it. A client that stands by needs no new connection, and so
// does not wait.
func (m *sessionMachine) reconnectDelay() time.Duration {
	if m.standby.standing() {
		return 0
	}
	return m.storm.delay(m.cfg.slot)
}

// awaitsSuccessor reports whether attempts at other nodes must wait, because
// this client is connecting to the successor during a storm. A connection to a
// third node would double the load.
func (m *sessionMachine) awaitsSuccessor(now time.Duration) bool {
	window := m.storm.window(now)
	return window > 0 && m.standby.route != nil && (!m.standby.standing() || m.lookup.round > 0) &&
		now < m.lookup.since+window+stormTimeouts*m.cfg.responseTimeout && !m.relaysOnly(now)
}

// setSuccessor records the successor and reconnect window that the owner
// announced.
func (m *sessionMachine) setSuccessor(now time.Duration, hint *wire.Successor) {
	m.storm.spread = microseconds(hint.GetSpreadUs(), spreadMax)
	m.silence = silenceWatch{}
	s, successor := &m.standby, hint.GetNode()
	s.successor, s.failures, s.isSoon = nil, 0, hint.GetStandBySoon()
	if nodeAddr(successor) != "" && !m.cfg.relay {
		s.successor = successor
		m.book.learn(successor)
	}
	if s.route != nil && s.route.addr != nodeAddr(s.successor) {
		s.drop()
	}
	s.plan(now)
}

// tickStandby fails a standby stream that the successor has not accepted in
// time, and opens a permanent stream when it is due.
func (m *sessionMachine) tickStandby(now time.Duration) {
	s := &m.standby
	if r := s.route; r != nil && !r.accepted && m.out.reached(now, r.deadline) {
		s.fail(now, m.storm.spread, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	}
	if m.out.reached(now, s.openAt) {
		m.openStandby(now)
	}
}

// openStandby opens the standby stream.
func (m *sessionMachine) openStandby(now time.Duration) {
	s := &m.standby
	s.route, s.openAt = m.newRoute(nodeAddr(s.successor), false), 0
	a := m.attachReq(false, "")
	a.Standby = true
	m.out.attach(s.route, a, m.storm.window(now))
}

// handleStanding turns an attempt at the successor, which reports a valid owner,
// into the standby stream. The lookup then tries that owner, unless it is
// unresponsive.
func (m *sessionMachine) handleStanding(now time.Duration, r *route, f *wire.Standing) {
	s, l := &m.standby, &m.lookup
	m.book.health.trust(r.addr)
	m.book.learn(f.GetOwner())
	if m.keepSlowOwner(now, f.GetOwner(), f.GetEpoch()) {
		return
	}
	s.drop() // a standby stream dialled in parallel with the attempt
	s.route, r.accepted, s.openAt, s.failures = r, true, 0, 0
	l.attempt = nil
	m.trustNewOwner(f.GetOwner(), f.GetEpoch())
	addr := nodeAddr(f.GetOwner())
	tookOver := addr == r.addr && f.GetEpoch() > m.epoch // the successor is the owner now, and will send Attached
	if tookOver || addr == "" || addr == l.avoid || f.GetEpoch() < m.epoch || m.isSuspected(now, addr) {
		m.awaitStandby(now)
		return
	}
	l.hops++
	l.hint, l.via = f.GetOwner(), r.addr
	m.stepLookup(now)
}

// awaitStandby pauses the lookup to give the successor time to respond on the
// standby stream.
func (m *sessionMachine) awaitStandby(now time.Duration) {
	m.pauseLookup(now, m.cfg.responseTimeout/2, m.cfg.responseTimeout)
}

// dropStandbyIfOverdue is called when another node names the successor as the owner. If the successor has not sent the
// frame Attached in time, dropStandbyIfOverdue closes the standby stream and reports true. The client then opens a new stream
// to the owner, directly or through a relay (P11).
func (m *sessionMachine) dropStandbyIfOverdue(now time.Duration) bool {
	r := m.standby.route
	if r.attachedBy == 0 {
		r.attachedBy = now + standbyTimeouts*m.attemptTimeout(now, r)
	}
	if now < r.attachedBy {
		return false
	}
	m.standby.successor = nil // or the next stream would stand by too, and get no more time than this one
	m.standby.fail(now, m.storm.spread, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	return true
}

// handleStandbyFrame handles a frame from the successor.
func (m *sessionMachine) handleStandbyFrame(now time.Duration, r *route, f *wire.ServerFrame) {
	s := &m.standby
	switch k := f.Kind.(type) {
	case *wire.ServerFrame_Standing:
		r.accepted, s.hasStood, s.failures = true, true, 0
	case *wire.ServerFrame_Attached:
		if a := k.Attached; a.GetEpoch() < m.epoch || a.GetSession() != m.cfg.session {
			s.fail(now, m.storm.spread, wire.Errorf(wire.Code_STALE_EPOCH, "%s serves an epoch that is over", r.addr))
			return
		}
		m.out.reportAttempt(r, nil)
		s.route = nil
		m.handleAttached(now, r, k.Attached)
	case *wire.ServerFrame_Redirect:
		m.handleStandbyRedirect(now, r, k.Redirect)
	case *wire.ServerFrame_Bye:
		m.handleStandbyBye(now, wire.Errorf(k.Bye.GetCode(), "%s", k.Bye.GetMessage()))
	}
}

// handleStandbyBye handles the successor's end of the stream. A final error
// comes from the log, and ends the session: the owner may be dead, and so never
// report it. A refusal of the credentials means that the successor has become
// the owner.
func (m *sessionMachine) handleStandbyBye(now time.Duration, err *wire.Error) {
	m.standby.fail(now, m.storm.spread, err)
	switch {
	case err.Code.EndsSession():
		m.end(m.finalError(err))
	case err.Code.RefusesCredentials() && m.renewCredentials(now, err):
		m.doubtOwner(now, lookup{hint: m.standby.successor, nextAt: now})
	}
}

// handleStandbyRedirect handles a redirect from the successor: the owner was
// lost, and a third node has replaced it. It is ignored during a move.
func (m *sessionMachine) handleStandbyRedirect(now time.Duration, r *route, d *wire.Redirect) {
	owner := d.GetOwner()
	m.book.learn(owner)
	m.standby.fail(now, m.storm.spread, wire.Errorf(wire.Code_NOT_OWNER, "%s redirected to the owner at %s", r.addr, nodeAddr(owner)))
	if d.GetEpoch() <= m.epoch || m.warm != nil {
		return
	}
	m.trustNewOwner(owner, d.GetEpoch())
	if m.doubtOwner(now, lookup{hint: owner, nextAt: now}) {
		return
	}
	l := &m.lookup
	if a := l.attempt; a != nil && a.addr == nodeAddr(owner) && !a.relay {
		return // already being tried
	}
	m.out.drop(l.attempt)
	l.attempt, l.hint, l.via, l.nextAt = nil, owner, r.addr, now
	m.stepLookup(now)
}
