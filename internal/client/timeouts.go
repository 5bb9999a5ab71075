package client

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// This file has the timeouts that decide that a node does not respond: tickOwner
// for the serving route, tickAttempt for an attempt to attach.
//
// Both distinguish a slow node from a dead node. If clients left a busy node,
// another node would get the same requests and more handshakes, and load would
// create load. QUIC acknowledges packets however long the response takes, so a
// node that acknowledges them gets more time. (A live node that cannot serve
// sends an error.)
const (
	// The client probes the owner after 1/probePart of the response timeout, and
	// waits as long again for packets.
	probePart = 4
	// slowMax is how often a timeout is extended for a node that is alive.
	slowMax = 2
	// slowQueryMax is how long a node that is alive may leave a query unanswered, which is far above the time limit of handlers.
	slowQueryMax = time.Minute
	// slowTimeouts is the length of an attempt's extension, in response timeouts.
	// In a storm it is also the minimum first timeout.
	slowTimeouts = 4
	// timeoutRTTs is the minimum timeout, in recent round trips.
	timeoutRTTs = 4
	// timeoutDoublingsMax bounds how often the response timeout doubles while the
	// cluster confirms the same owner, whose handler is then probably slow.
	timeoutDoublingsMax = 3
	// An attempt waits for a connection for hedgeRTTs round trips, and at least
	// hedgeMin. A handshake takes one round trip, plus processing.
	hedgeMin  = 100 * time.Millisecond
	hedgeRTTs = 4
)

// tickOwner escalates while the owner owes a response and sends nothing:
//
//	after 1/4 of ownerTimeout  probe: send a frame, and count packets
//	after 1/2                  open the standby stream, unless packets arrived
//	after all of it            start a lookup; if packets arrived, double the
//	                           timeout instead, up to slowMax times or while a query runs
//
// The last two steps wait for the client's slot in the reconnect window.
func (m *sessionMachine) tickOwner(now time.Duration) {
	if m.state.searching() {
		return
	}
	since, ok := m.silentSince()
	if !ok {
		return
	}
	timeout, slot := m.ownerTimeout(), m.storm.delay(m.cfg.slot)
	probeEnd, alive := m.probeOwner(now, since, timeout/probePart)
	if m.standby.isOnDemand() && m.out.reached(now, max(since+timeout/2+slot, probeEnd)) && !alive {
		m.storm.begin(now)
		m.openStandby(now)
	}
	if !m.out.reached(now, max(since+timeout, probeEnd)) {
		return
	}
	slow := alive && (m.timeouts < slowMax || m.awaitsSlowQuery(now))
	m.timeouts = min(m.timeouts+1, timeoutDoublingsMax)
	m.lastActivity = now
	if slow {
		m.out.wakeAt(now + m.ownerTimeout()/probePart)
		return
	}
	l := lookup{nextAt: now}
	if m.standby.route == nil { // otherwise the slot has passed
		l.nextAt += max(0, slot-m.cfg.responseTimeout/2)
	}
	if m.canProbe() && !alive {
		m.doubtLine(now, l.nextAt)
		return
	}
	if !m.serving.relay { // otherwise the silent node is the owner behind the relay
		l.avoid = m.serving.addr
	}
	m.doubtOwner(now, l)
}

// awaitsSlowQuery reports whether a query may still be running at the owner. A lookup would cancel it if it ended in a new
// attachment, as it does with a single node, a relay or a pending write.
func (m *sessionMachine) awaitsSlowQuery(now time.Duration) bool {
	sentAt, _ := m.oldestSentAt()
	return m.calls.reads > 0 && now-sentAt < slowQueryMax
}

// probeOwner probes the serving route once it has been silent for wait, and
// reports whether packets have arrived since. The result is valid from end on:
// if the client has slept, its timers fire before it has read its socket. end
// is 0 if there has been no probe.
func (m *sessionMachine) probeOwner(now, since, wait time.Duration) (end time.Duration, alive bool) {
	switch {
	case !m.canProbe():
		return 0, false
	case m.probedAt > since:
		return m.probedAt + wait, m.cfg.gotPackets(m.serving.id)
	case !m.out.reached(now, since+wait):
		return 0, false
	}
	m.sendProbe(now)
	return now + wait, false
}

// sendProbe sends a frame that changes nothing, and restarts the count of gotPackets.
func (m *sessionMachine) sendProbe(now time.Duration) {
	m.probedAt = now
	m.out.add(action{kind: actCountPackets, route: m.serving.id})
	m.sendAck()
}

// ownerHasRequests reports whether the requests in flight have reached the owner, as
// far as the client can know. Until then a push is no sign of life, because a node
// behind a closed port goes on sending.
func (m *sessionMachine) ownerHasRequests() bool {
	sentAt, waits := m.oldestSentAt()
	return !waits || !m.canProbe() || m.probedAt > sentAt && m.cfg.gotPackets(m.serving.id)
}

// canProbe reports whether packets on the serving route show that the awaited
// node is alive. They do not during a freeze, when the target must respond. A
// relay stands for the owner, because it ends the stream if it loses the owner.
func (m *sessionMachine) canProbe() bool {
	return m.cfg.gotPackets != nil && !m.state.frozen()
}

// ownerTimeout returns how long the serving route may be silent.
func (m *sessionMachine) ownerTimeout() time.Duration {
	return max(m.cfg.responseTimeout<<m.timeouts, m.lineTimeout())
}

// silentSince returns since when the serving route has owed a response and sent
// nothing: since the oldest request in flight, the freeze or the last frame. ok
// is false if it owes no response.
func (m *sessionMachine) silentSince() (since time.Duration, ok bool) {
	since, ok = m.frozenAt, true
	if !m.state.frozen() {
		since, ok = m.oldestSentAt()
	}
	return max(since, m.lastActivity), ok
}

// oldestSentAt returns when the oldest request or message of a stream was sent that the serving route has not answered.
// ok is false if there is none.
func (m *sessionMachine) oldestSentAt() (at time.Duration, ok bool) {
	at, ok = m.calls.oldestSentAt(m.serving.id)
	if message, waits := m.oldestMessageSentAt(); waits && (!ok || message < at) {
		return message, true
	}
	return at, ok
}

// ownerTimedOut reports whether the serving route has been silent for
// ownerTimeout.
func (m *sessionMachine) ownerTimedOut(now time.Duration) bool {
	since, ok := m.silentSince()
	return ok && since+m.ownerTimeout() <= now
}

// keepSlowOwner ends the lookup, and reports true, if it has found that the
// owner is the live node on the serving route: its handlers are just slow.
// Attaching again would restart queries, so a query that takes longer than the
// timeout would never complete. Writes never run twice, so with a pending write
// the client does attach again, in case the owner has lost it.
func (m *sessionMachine) keepSlowOwner(now time.Duration, owner *wire.NodeInfo, epoch uint64) bool {
	r := m.serving
	if r == nil || nodeAddr(owner) != r.addr || epoch != m.epoch || !m.canProbe() || !m.cfg.gotPackets(r.id) || m.calls.writes > 0 {
		return false
	}
	m.lastActivity = now
	m.confirmOwner()
	m.out.wakeAt(now + m.ownerTimeout()/probePart)
	m.standby.plan(now)
	return true
}

// planHedge sets the deadline for the dial of the new attempt r. A dead node
// does not refuse a dial, so an attempt that has an alternative gives up after
// a few round trips; this is called hedging. The dial continues in the
// background. An attempt at a healthy owner, and any attempt in a storm, waits
// for slowTimeouts response timeouts.
func (m *sessionMachine) planHedge(now time.Duration, r *route) {
	r.anyNode = nodeAddr(m.lookup.hint) == "" || m.relaysOnly(now)
	wait := slowTimeouts * m.cfg.responseTimeout
	switch {
	case m.storm.window(now) > 0:
	case r.anyNode:
		if addr := m.book.nextHello(now, r.addr); addr != "" {
			m.out.add(action{kind: actHello, addr: addr})
		}
		// A connection may be lost before the stream opens, and then a dial begins.
		wait = cmp.Or(m.cfg.hedgeDelay(r.addr), m.cfg.responseTimeout)
	case r.relay:
	case m.book.health.get(r.addr, now) != healthy || m.book.isBehindBalancer(now):
		wait = cmp.Or(m.cfg.hedgeDelay(r.addr), wait)
	}
	r.deadline = now + wait
	m.out.wakeAt(r.deadline)
}

// attemptTimeout returns how long an opened attempt waits for a response. Only
// earlier timeouts lengthen it. During an election all nodes refuse at once, and
// that is no reason to wait longer for the one node that is silent.
func (m *sessionMachine) attemptTimeout(now time.Duration, r *route) time.Duration {
	timeout := m.cfg.responseTimeout << min(m.lookup.expired, timeoutDoublingsMax)
	if m.storm.window(now) > 0 {
		timeout = max(timeout, slowTimeouts*m.cfg.responseTimeout)
	}
	return max(timeout, timeoutRTTs*m.cfg.rtt(r.id))
}

// tickAttempt handles the deadline of the current attempt. An opened attempt
// gets more time if its node is alive, or if the client has slept.
func (m *sessionMachine) tickAttempt(now time.Duration) {
	r := m.lookup.attempt
	if r == nil || !m.out.reached(now, r.deadline) {
		return
	}
	slept := now-r.deadline > m.cfg.responseTimeout/probePart
	switch {
	case !r.opened:
		m.hedgeAttempt(now, r)
	case r.extensions < slowMax && (slept || !r.relay && m.cfg.gotPackets != nil && m.cfg.gotPackets(r.id)):
		r.extensions++
		r.deadline = now + slowTimeouts*m.cfg.responseTimeout
		m.out.add(action{kind: actCountPackets, route: r.id})
		m.out.wakeAt(r.deadline)
	default:
		r.silent = true
		m.lookup.expired++
		m.failUnanswered(now, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	}
}

// hedgeAttempt replaces the attempt r, whose dial takes too long, if there is
// an alternative.
func (m *sessionMachine) hedgeAttempt(now time.Duration, r *route) {
	r.deadline = 0
	err := wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer at once", r.addr)
	if !r.anyNode {
		m.failUnanswered(now, err)
		return
	}
	others := m.book.others(now, r.addr, m.relaysOnly(now))
	if len(others) == 0 { // one may recover long before the dial ends
		r.deadline = now + m.cfg.responseTimeout
		m.out.wakeAt(r.deadline)
		return
	}
	connected := slices.IndexFunc(others, func(addr string) bool { return m.cfg.hedgeDelay(addr) == 0 })
	m.lookup.instead = others[max(0, connected)]
	m.book.health.suspect(r.addr, now) // unconfirmed: other sessions avoid it until it responds
	m.dropAttempt(err)
	m.stepLookup(now)
}
