package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// standbyWithin spreads the streams to a new successor over time: it is new
	// for all sessions of a node, and no request waits for them.
	standbyWithin = 500 * time.Millisecond
	// standbyAgainMin and standbyAgainMax bound the wait before a refused or
	// broken standby stream is opened again.
	standbyAgainMin = 500 * time.Millisecond
	standbyAgainMax = 30 * time.Second
	// stormTimeouts is how many response timeouts a storm may last after its
	// reconnect window.
	stormTimeouts = 4
	// busyTries is how often an overloaded successor is tried before another
	// node. In a reconnect storm refusals are frequent, so it is tried for
	// stormBusy plus twice the reconnect window.
	busyTries = 6
	stormBusy = 20 * time.Second
	// spreadMax bounds the reconnect window that a node may announce.
	spreadMax = time.Minute
)

// standby is the connection to the successor: the node that takes the session
// if its owner is lost. The owner names it in advance. Its stream is silent
// until the owner is lost; then the successor sends first: Attached, or
// Redirect if another node has become the owner. With ClientConfig.Standby the
// stream exists from the beginning. Without, it is opened when requests have
// been unanswered for half of the response timeout, while the first node may
// still answer.
//
// Nothing depends on it. The owner lookup runs beside it.
type standby struct {
	next     *wire.NodeInfo // the successor, nil: none is known
	spread   time.Duration  // the reconnect window that the owner announced
	storm    time.Duration  // the reconnect window of the current storm
	stormEnd time.Duration  // when that storm ends
	route    *route
	standing bool          // the successor has accepted the stream
	late     bool          // opened because of a silence, and closed when that ends
	at       time.Duration // when to open it; 0: it is open, or not wanted
	fails    int
}

// slot returns this client's delay within the reconnect window.
func (m *sessionMachine) slot() time.Duration {
	return time.Duration(m.cfg.slot * float64(m.standby.spread))
}

// slotUnlessStanding is slot, or 0 if the standby stream is already
// established.
func (m *sessionMachine) slotUnlessStanding() time.Duration {
	if m.standby.route != nil && m.standby.standing {
		return 0
	}
	return m.slot()
}

// stormWindow returns the reconnect window of the current storm, or the window
// that would apply if the owner were lost now; 0 means none. A storm's window
// still applies after attaching to the successor, which has few clients yet: a
// client that loses the successor competes with the same crowd.
func (m *sessionMachine) stormWindow(now time.Duration) time.Duration {
	if s := &m.standby; now < s.stormEnd {
		return max(s.spread, s.storm)
	}
	return m.standby.spread
}

// joinStorm records that a reconnect storm has begun: all clients of the owner
// have lost it.
func (m *sessionMachine) joinStorm(now time.Duration) {
	if s := &m.standby; s.spread > 0 {
		s.storm = m.stormWindow(now)
		s.stormEnd = now + 2*s.storm + stormBusy
	}
}

// awaitsSuccessor reports whether attempts at other nodes must wait, because
// this client is connecting to the successor during a storm. A connection to a
// third node would double the load.
func (m *sessionMachine) awaitsSuccessor(now time.Duration) bool {
	s := &m.standby
	spread := m.stormWindow(now)
	return spread > 0 && s.route != nil && (!s.standing || m.lookup.round > 0) &&
		now < m.goneAt+spread+stormTimeouts*m.cfg.responseTimeout
}

// setSuccessor records the successor and reconnect window that the owner
// announced.
func (m *sessionMachine) setSuccessor(now time.Duration, next *wire.NodeInfo, spreadUS uint64) {
	s := &m.standby
	s.spread = time.Duration(min(spreadUS, uint64(spreadMax/time.Microsecond))) * time.Microsecond
	s.next = nil
	if nodeAddr(next) != "" && !m.cfg.relay {
		s.next = next
		m.book.learn(next)
	}
	if s.route != nil && s.route.addr != nodeAddr(s.next) {
		m.dropStandby()
	}
	s.fails = 0
	m.planStandby(now, standbyWithin)
}

// planStandby schedules the standby stream for a random time up to within from
// now, if it is wanted and missing.
func (m *sessionMachine) planStandby(now, within time.Duration) {
	s := &m.standby
	if !m.cfg.standby || s.next == nil || s.route != nil {
		s.at = 0
		return
	}
	s.at = now + 1 + m.cfg.jitter(within)
	m.due = minDue(m.due, s.at)
}

// tickStandby opens the standby stream when it is due, or when the owner is
// silent. It returns when it is next due.
func (m *sessionMachine) tickStandby(now time.Duration) (due time.Duration) {
	s := &m.standby
	if r := s.route; r != nil && !s.standing && r.deadline > 0 {
		if r.deadline > now {
			return r.deadline
		}
		m.lostStandby(now, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	}
	if s.route == nil && s.at == 0 && s.next != nil && s.fails == 0 && m.serving != nil && !m.lookup.on {
		if since, ok := m.waitingSince(); ok {
			since = max(since, m.lastActivity)
			m.tickProbe(now, since)
			if at := max(since+m.ownerTimeout()/2+m.slot(), m.probeDeadline(since)); at > now {
				return at
			}
			if m.isSlow(since) {
				return 0
			}
			s.late = true
			m.joinStorm(now)
			m.openStandby(now)
			return 0
		}
	}
	if s.at > 0 && s.at <= now {
		m.openStandby(now)
	}
	return s.at
}

// openStandby opens the standby stream.
func (m *sessionMachine) openStandby(now time.Duration) {
	s := &m.standby
	s.at, s.standing = 0, false
	s.route = m.newRoute(nodeAddr(s.next), false)
	a := m.attachReq(false, "")
	a.Standby = true
	m.act(action{kind: actDial, route: s.route.id, addr: s.route.addr, storm: m.stormWindow(now), frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: a}}})
}

func (m *sessionMachine) dropStandby() {
	s := &m.standby
	if s.route != nil {
		m.act(action{kind: actDrop, route: s.route.id})
	}
	s.route, s.standing, s.late = nil, false, false
}

// endSilence closes a standby stream that was opened because of a silence, now
// that a response has arrived.
func (m *sessionMachine) endSilence() {
	s := &m.standby
	if m.lookup.on || !s.late && s.fails == 0 {
		return
	}
	if s.late {
		m.dropStandby()
	}
	if !m.cfg.standby {
		s.fails = 0
	}
}

// handleStanding turns an attempt at the successor, which reports a valid owner,
// into the standby stream. The lookup then tries that owner, unless it is
// unresponsive.
func (m *sessionMachine) handleStanding(now time.Duration, r *route, f *wire.Standing) {
	s, l := &m.standby, &m.lookup
	m.book.trust(r.addr)
	m.book.learn(f.GetOwner())
	if m.keepSlowOwner(now, f.GetOwner(), f.GetEpoch()) {
		return
	}
	m.dropStandby() // a standby stream dialled in parallel with the attempt
	s.route, s.standing, s.late, s.at, s.fails = r, true, !m.cfg.standby, 0, 0
	l.attempt = nil
	m.trustNewOwner(f.GetOwner(), f.GetEpoch())
	addr := nodeAddr(f.GetOwner())
	speaks := addr == r.addr && f.GetEpoch() > m.epoch // the successor is the owner now, and will send Attached
	if speaks || addr == "" || addr == l.avoid || f.GetEpoch() < m.epoch || m.book.suspected(addr, now) {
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
	l := &m.lookup
	l.hint, l.hops = nil, 0
	l.round++
	m.scheduleLookup(now, m.backoff(l.round, m.cfg.responseTimeout/2, m.cfg.responseTimeout))
	m.stepLookup(now)
}

// lostStandby handles a standby stream that broke or was refused.
func (m *sessionMachine) lostStandby(now time.Duration, err error) {
	s := &m.standby
	m.act(action{kind: actAttempt, attempt: Attempt{Addr: s.route.addr, Err: err}})
	m.dropStandby()
	s.fails++
	s.at = 0
	if m.cfg.standby && s.next != nil {
		s.at = now + max(m.backoff(s.fails, standbyAgainMin, standbyAgainMax), m.cfg.jitter(s.spread+1))
		m.due = minDue(m.due, s.at)
	}
}

// handleStandbyFrame handles a frame from the successor.
func (m *sessionMachine) handleStandbyFrame(now time.Duration, r *route, f *wire.ServerFrame) {
	s := &m.standby
	switch k := f.Kind.(type) {
	case *wire.ServerFrame_Standing:
		s.standing, s.fails = true, 0
	case *wire.ServerFrame_Attached:
		if a := k.Attached; a.GetEpoch() >= m.epoch && a.GetSession() == m.cfg.session {
			m.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr}})
			s.route, s.standing, s.late = nil, false, false
			m.handleAttached(now, r, a)
			return
		}
		m.lostStandby(now, wire.Errorf(wire.Code_STALE_EPOCH, "%s serves an epoch that is over", r.addr))
	case *wire.ServerFrame_Redirect:
		m.handleStandbyRedirect(now, r, k.Redirect)
	case *wire.ServerFrame_Bye:
		m.handleStandbyBye(now, wire.Errorf(k.Bye.GetCode(), "%s", k.Bye.GetMessage()))
	}
}

// handleStandbyBye handles the successor's end of the stream. A final error comes from the log, and ends
// the session: the owner may be dead, and so never report it. A refusal of the credentials means
// that the successor has become the owner.
func (m *sessionMachine) handleStandbyBye(now time.Duration, err *wire.Error) {
	successor := m.standby.next
	m.lostStandby(now, err)
	switch {
	case err.Code.EndsSession():
		m.end(m.finalError(err))
	case err.Code.RefusesCredentials() && m.renewCredentials(now, err):
		m.startLookup(now, successor, 0, "")
	}
}

// handleStandbyRedirect handles a redirect from the successor: the owner was lost,
// and a third node has replaced it. It is ignored during a move.
func (m *sessionMachine) handleStandbyRedirect(now time.Duration, r *route, d *wire.Redirect) {
	owner := d.GetOwner()
	m.book.learn(owner)
	m.lostStandby(now, wire.Errorf(wire.Code_NOT_OWNER, "%s redirected to the owner at %s", r.addr, nodeAddr(owner)))
	if d.GetEpoch() <= m.epoch || m.warm != nil {
		return
	}
	m.trustNewOwner(owner, d.GetEpoch())
	if !m.lookup.on {
		m.startLookup(now, owner, 0, "")
		return
	}
	l := &m.lookup
	if l.attempt != nil {
		if l.attempt.addr == nodeAddr(owner) && !l.attempt.relay {
			return // already being tried
		}
		m.act(action{kind: actDrop, route: l.attempt.id})
		l.attempt = nil
	}
	l.hint, l.via, l.nextAt = owner, r.addr, now
	m.stepLookup(now)
}

// chooseSuccessor returns the node to try first, or "": the successor, which
// also relays to the owner in case only this client has lost it. If a stream to
// the successor stands by, nothing else is sent to it: two attachments of one
// client would displace each other.
func (m *sessionMachine) chooseSuccessor(now time.Duration) (addr string, relay bool, relayTo string) {
	s, l := &m.standby, &m.lookup
	addr = nodeAddr(s.next)
	switch {
	case addr == "" || m.book.suspected(addr, now) || s.route != nil && !s.standing:
		return "", false, ""
	case l.busy && !s.standing && (l.round < busyTries || now < m.goneAt+2*m.stormWindow(now)+stormBusy):
		return addr, false, "" // other nodes would only redirect to it
	case s.standing && l.round == 0:
		return addr, true, m.owner.GetId()
	case !s.standing && l.round == 0:
		return addr, false, ""
	}
	return "", false, ""
}
