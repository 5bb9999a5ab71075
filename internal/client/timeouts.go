package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The client distinguishes a slow node from a dead one. If clients left a busy
// node, another node would get the same requests and more handshakes, and load
// would create load. QUIC acknowledges packets however long the response takes,
// so the client probes: it sends a frame and watches for packets. A node that
// returns none counts as lost after the response timeout; a node that
// acknowledges gets longer. (A live node that cannot serve sends an error.) If
// the client has slept, its timers fire before it has read its socket, so a
// node is never declared silent before a probe has had some time.
const (
	// The client probes after 1/probePart of the response timeout, and waits as
	// long again for packets.
	probePart = 4
	// slowMax is how often the timeout is extended for a node that is alive.
	slowMax = 2
	// slowTimeouts is the length of an attempt's extension, in response timeouts.
	// In a storm it is also the minimum first timeout.
	slowTimeouts = 4
	// timeoutRTTs is the minimum timeout, in recent round trips.
	timeoutRTTs = 4
)

// ownerTimeout is how long the serving route may be silent.
func (m *sessionMachine) ownerTimeout() time.Duration {
	return max(m.cfg.responseTimeout<<m.timeouts, timeoutRTTs*m.rtt(m.serving))
}

// firstCheckDelay returns how soon after a request the serving route is first
// checked for silence. It runs for each request, so it does not read the
// round-trip time.
func (m *sessionMachine) firstCheckDelay() time.Duration {
	limit := m.cfg.responseTimeout << m.timeouts
	switch {
	case m.cfg.gotPackets != nil:
		return limit / probePart
	case m.standby.next != nil && m.standby.route == nil:
		return limit / 2
	}
	return limit
}

// attemptTimeout returns how long an attempt waits for a response.
func (m *sessionMachine) attemptTimeout(now time.Duration, r *route) time.Duration {
	limit := m.cfg.responseTimeout << min(m.lookup.round, timeoutDoublingsMax)
	if m.stormWindow(now) > 0 {
		limit = max(limit, slowTimeouts*m.cfg.responseTimeout)
	}
	return max(limit, timeoutRTTs*m.rtt(r))
}

// rtt is a route's round trip, 0 where it is not known.
func (m *sessionMachine) rtt(r *route) time.Duration {
	if m.cfg.rtt == nil || r == nil {
		return 0
	}
	return m.cfg.rtt(r.id)
}

func (m *sessionMachine) noteActivity(now time.Duration) { m.lastActivity = now }

// quietSince returns since when the serving route has owed a response and sent
// nothing: since the oldest request in flight, the freeze or the last frame.
func (m *sessionMachine) quietSince() (since time.Duration, ok bool) {
	if m.serving == nil || m.lookup.on {
		return 0, false
	}
	since, ok = m.waitingSince()
	return max(since, m.lastActivity), ok
}

func (m *sessionMachine) waitingSince() (since time.Duration, ok bool) {
	if m.frozen {
		return m.frozenAt, true
	}
	for _, p := range m.order {
		if !p.settled && p.route == m.serving.id && p.retryAt == 0 && (!ok || p.sentAt < since) {
			since, ok = p.sentAt, true
		}
	}
	return since, ok
}

// waitingLong reports whether the serving route has owed a response, and sent
// nothing, for ownerTimeout.
func (m *sessionMachine) waitingLong(now time.Duration) bool {
	since, ok := m.waitingSince()
	return ok && max(since, m.lastActivity)+m.ownerTimeout() <= now
}

// tickSilence starts a lookup if the serving route has timed out. It returns
// when it is next due.
func (m *sessionMachine) tickSilence(now time.Duration) (due time.Duration) {
	since, ok := m.quietSince()
	if !ok {
		return 0
	}
	due = m.tickProbe(now, since)
	if at := max(since+m.ownerTimeout(), m.probeDeadline(since)); at > now {
		return minDue(due, at)
	}
	slow := m.isSlow(since) && m.timeouts < slowMax
	m.timeouts = min(m.timeouts+1, timeoutDoublingsMax)
	m.lastActivity = now
	if slow {
		return now + m.ownerTimeout()/probePart
	}
	avoid := m.serving.addr
	if m.serving.relay {
		avoid = "" // the silent node is the owner behind the relay
	}
	wait := max(0, m.slot()-m.cfg.responseTimeout/2) // this client's slot in the reconnect window
	if m.standby.route != nil {
		wait = 0 // the slot has passed
	}
	m.startLookup(now, nil, wait, avoid)
	return 0
}

// canProbe reports whether packets on the serving route show that the awaited
// node is alive. They do not through a relay, or during a freeze, when the
// target must respond.
func (m *sessionMachine) canProbe() bool {
	return m.cfg.gotPackets != nil && !m.serving.relay && !m.frozen
}

// tickProbe probes the serving route, once per period of silence.
func (m *sessionMachine) tickProbe(now, since time.Duration) (due time.Duration) {
	if !m.canProbe() || m.probedAt > since {
		return 0
	}
	if at := since + m.ownerTimeout()/probePart; at > now {
		return at
	}
	m.probedAt = now
	m.act(action{kind: actCountPackets, route: m.serving.id})
	m.sendAck()
	return 0
}

// probeDeadline returns when the probe's result may be used; 0: at any time.
func (m *sessionMachine) probeDeadline(since time.Duration) time.Duration {
	if !m.canProbe() || m.probedAt <= since {
		return 0
	}
	return m.probedAt + m.ownerTimeout()/probePart
}

// isSlow reports whether the probe has shown that the silent node on the
// serving route is alive.
func (m *sessionMachine) isSlow(since time.Duration) bool {
	return m.canProbe() && m.probedAt > since && m.cfg.gotPackets(m.serving.id)
}

// tickAttempt ends an attempt that has timed out, unless its node is alive. It
// returns when it is next due.
func (m *sessionMachine) tickAttempt(now time.Duration) (due time.Duration) {
	r := m.lookup.attempt
	switch {
	case r == nil || r.deadline == 0:
		return 0
	case r.deadline > now:
		return r.deadline
	case r.extensions < slowMax && (now-r.deadline > m.cfg.responseTimeout/probePart || !r.relay && m.cfg.gotPackets != nil && m.cfg.gotPackets(r.id)):
		r.extensions++
		r.deadline = now + slowTimeouts*m.cfg.responseTimeout
		m.act(action{kind: actCountPackets, route: r.id})
		return r.deadline
	}
	r.silent = true
	m.failUnanswered(now, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	return 0
}

// keepSlowOwner ends the lookup, and reports true, if it has found that the
// owner is the live node on the serving route: its handlers are just slow.
// Attaching again would restart queries, so a query that takes longer than the
// timeout would never complete. Writes never run twice, so with a pending write
// the client does attach again, in case the owner has lost it.
func (m *sessionMachine) keepSlowOwner(now time.Duration, owner *wire.NodeInfo, epoch uint64) bool {
	r := m.serving
	if r == nil || nodeAddr(owner) != r.addr || epoch != m.epoch || !m.canProbe() || !m.cfg.gotPackets(r.id) {
		return false
	}
	for _, p := range m.order {
		if !p.readOnly && !p.settled {
			return false
		}
	}
	m.act(action{kind: actDrop, route: m.lookup.attempt.id})
	m.lookup, m.goneAt, m.lastActivity = lookup{}, 0, now
	m.planStandby(now, standbyWithin)
	m.due = minDue(m.due, now+m.ownerTimeout()/probePart)
	return true
}
