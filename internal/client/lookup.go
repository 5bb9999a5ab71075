package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// hopsMax bounds the redirects followed without a pause; two nodes may each
	// record the other as the session's owner for a moment.
	hopsMax = 4
	// lookupMin and lookupMax bound the wait between attempts to attach.
	lookupMin = 10 * time.Millisecond
	lookupMax = 400 * time.Millisecond

	// A session may be out of reach for hours: a phone is in a tunnel, or a
	// cluster has no majority. To spare the battery and the remaining nodes, a
	// session without pending calls waits 1/idlePart of the lookup's duration
	// between two attempts, but at most idleMax and 1/ttlPart of its TTL.
	idlePart = 16
	idleMax  = 5 * time.Second
	ttlPart  = 8
)

// lookup is the search for a node to attach at. It makes one attempt at a time.
type lookup struct {
	since   time.Duration // when the lookup began
	attempt *route
	nextAt  time.Duration  // when to begin the next attempt
	callAt  time.Duration  // replaces nextAt when a call arrives; see scheduleLookup
	round   int            // failures so far
	expired int            // the failures among them in which a node did not respond in time
	turn    int            // see addressBook.pick
	hops    int            // redirects followed since the last failure
	hint    *wire.NodeInfo // the probable owner, usually from the last redirect
	via     string         // the node that sent that redirect
	avoid   string         // the node that stopped responding to requests
	instead string         // the address to try next, after a hedged attempt
	busy    bool           // the last node is alive but overloaded: retry it
	lastErr error
	// isLineSilent is set if the cause of the lookup is a probe that was not acknowledged.
	isLineSilent bool
	// A relay to relayAddr failed, and is not retried before relayAgain.
	relayAddr  string
	relayAgain time.Duration
}

// startLookup starts l. The state has just become a searching state.
func (m *sessionMachine) startLookup(now time.Duration, l lookup) {
	m.lookup = l
	m.lookup.since = now
	m.storm.begin(now)
	m.stepLookup(now)
}

// doubtOwner starts l while the serving route stays open. It returns false, and
// does nothing, if a lookup is running already.
func (m *sessionMachine) doubtOwner(now time.Duration, l lookup) bool {
	if !m.state.apply(eventDoubted) {
		return false
	}
	m.startLookup(now, l)
	return true
}

// confirmOwner ends the lookup because the serving route has proved to work.
func (m *sessionMachine) confirmOwner() {
	m.state.apply(eventConfirmed)
	m.out.drop(m.lookup.attempt)
	m.lookup = lookup{}
}

// stepLookup starts the next attempt if its time has come.
func (m *sessionMachine) stepLookup(now time.Duration) {
	l := &m.lookup
	if !m.state.searching() || l.attempt != nil || m.renewal.pending {
		return
	}
	if now >= l.nextAt && m.awaitsSuccessor(now) {
		l.nextAt = now + m.cfg.responseTimeout/2
	}
	if now < l.nextAt {
		m.out.wakeAt(l.nextAt)
		return
	}
	addr, relay, relayTo := m.chooseNode(now)
	l.busy = false
	r := m.newRoute(addr, relay)
	l.attempt = r
	m.planHedge(now, r)
	if o := m.cfg.open; o != nil && !m.state.wasAttached() && !relay {
		r.asOpen = true
		o.ClusterId, o.Nearby = m.clusterID(), o.Nearby && l.round == 0 && l.hops == 0
		o.Again = m.openCopies > 0
		m.openCopies++
		m.out.add(action{kind: actDial, route: r.id, addr: addr, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: o}}})
		return
	}
	a := m.attachReq(relay, relayTo)
	r.mayStandBy = !relay && m.standby.route == nil && m.standby.successor != nil && addr == nodeAddr(m.standby.successor)
	a.Standby = r.mayStandBy
	m.out.attach(r, a, m.storm.window(now))
}

// scheduleLookup schedules the next attempt after wait, or later if no call is
// pending.
func (m *sessionMachine) scheduleLookup(now, wait time.Duration) {
	l := &m.lookup
	l.nextAt, l.callAt = now+wait, now+wait
	if !m.state.wasAttached() || m.calls.hasWaitingCaller() {
		return
	}
	idle := min((now-l.since)/idlePart, idleMax)
	if m.ttl > 0 {
		idle = min(idle, m.ttl/ttlPart)
	}
	l.nextAt = max(l.nextAt, now+idle/2+m.cfg.jitter(idle/2+1))
}

// expediteLookup cancels the extra delay of an idle session, because a call has
// arrived.
func (m *sessionMachine) expediteLookup(now time.Duration) {
	if l := &m.lookup; l.attempt == nil && 0 < l.callAt && l.callAt < l.nextAt {
		l.nextAt = l.callAt
		m.stepLookup(now)
	}
}

// pauseLookup forgets the probable owner, and continues the lookup after a
// backoff between least and most.
func (m *sessionMachine) pauseLookup(now, least, most time.Duration) {
	l := &m.lookup
	l.hint, l.hops = nil, 0
	l.round++
	m.scheduleLookup(now, m.cfg.backoff(l.round, least, most))
	m.stepLookup(now)
}

// relaysOnly reports whether the session reaches its owner only through the
// configured addresses. Behind a load balancer it does so by itself once it has
// been attached, because calls would otherwise wait for dials that cannot
// succeed. The first attachment does try the nodes: a session keeps its route,
// and a relay is slower.
func (m *sessionMachine) relaysOnly(now time.Duration) bool {
	return m.cfg.relay || m.state.wasAttached() && m.book.isBehindBalancer(now)
}

// chooseNode returns the node for the next attempt: the owner, if a redirect
// named it; a relay through the redirecting node, if the owner does not
// respond; otherwise the successor or the next known node.
func (m *sessionMachine) chooseNode(now time.Duration) (addr string, relay bool, relayTo string) {
	l := &m.lookup
	owner := nodeAddr(l.hint)
	if m.relaysOnly(now) {
		if l.instead != "" {
			l.via, l.instead = l.instead, ""
		} else if owner == "" || l.via == "" {
			l.via = m.book.pickSeed(&l.turn, now, l.avoid)
		}
		// An OpenReq cannot be relayed.
		return l.via, m.cfg.open == nil || m.state.wasAttached() || owner != "", l.hint.GetId()
	}
	if l.instead != "" {
		addr, l.instead = l.instead, ""
		return addr, false, ""
	}
	if owner != "" {
		if !m.isSuspected(now, owner) {
			return owner, false, ""
		}
		if m.mayRelay(now, owner) {
			return l.via, true, l.hint.GetId()
		}
		l.hint = nil
	}
	if addr, relay, relayTo = m.chooseSuccessor(now); addr != "" {
		return addr, relay, relayTo
	}
	if m.cfg.prefer != "" && !m.state.wasAttached() && l.round == 0 {
		if addr := m.book.find(m.cfg.prefer); addr != "" {
			return addr, false, ""
		}
	}
	standing := ""
	if m.standby.standing() {
		standing = nodeAddr(m.standby.successor)
	}
	addr, fresh := m.book.pick(&l.turn, now, l.avoid, standing)
	if !fresh && standing != "" {
		addr, _ = m.book.pick(&l.turn, now, l.avoid) // the standby's node is alive, and the others may not be
	}
	return addr, false, ""
}

// chooseSuccessor returns the node to try first, or "": the successor, which
// also relays to the owner in case only this client has lost it. If a stream to
// the successor stands by, nothing else is sent to it: two attachments of one
// client would displace each other.
func (m *sessionMachine) chooseSuccessor(now time.Duration) (addr string, relay bool, relayTo string) {
	s, l := &m.standby, &m.lookup
	addr = nodeAddr(s.successor)
	switch {
	case addr == "" || m.isSuspected(now, addr) || s.route != nil && !s.standing():
		return "", false, ""
	case l.busy && !s.standing() && (l.round < busyTries || now < m.lookup.since+stormLength(m.storm.window(now))):
		return addr, false, "" // other nodes would only redirect to it
	case l.round > 0:
		return "", false, ""
	case s.standing():
		return addr, true, m.owner.GetId()
	}
	return addr, false, ""
}

// mayRelay reports whether to reach an unresponsive owner through the node that
// named it. Before the first attachment it does so at once, because the network
// probably blocks the direct path. Later the owner has probably crashed, and a
// relay would only delay finding its successor, so one response timeout must
// pass first.
func (m *sessionMachine) mayRelay(now time.Duration, owner string) bool {
	l := &m.lookup
	if l.via == "" || l.via == owner || l.relayAddr == owner && now < l.relayAgain {
		return false
	}
	return !m.state.wasAttached() || now-m.lookup.since >= m.cfg.responseTimeout
}

// dropAttempt closes the current attempt, and reports its error.
func (m *sessionMachine) dropAttempt(err error) {
	l := &m.lookup
	m.out.reportAttempt(l.attempt, err)
	m.out.drop(l.attempt)
	l.attempt, l.lastErr = nil, err
}

// failAttempt ends the current attempt. The next attempt begins after wait;
// unless atOnce is set, it waits at least for a growing backoff.
func (m *sessionMachine) failAttempt(now time.Duration, err error, wait time.Duration, atOnce bool) {
	m.dropAttempt(err)
	l := &m.lookup
	if m.state.hasOwner() && !l.isLineSilent && m.lastActivity > l.since && !m.ownerTimedOut(now) {
		m.confirmOwner() // the serving route has responded meanwhile
		m.out.wakeAt(now + m.ownerTimeout())
		return
	}
	l.round++
	l.hops = 0
	l.nextAt = now + wait
	if !atOnce {
		m.scheduleLookup(now, max(wait, m.cfg.backoff(l.round, lookupMin, lookupMax)))
	}
	m.stepLookup(now)
}

// failUnanswered ends an attempt that got no response. The node is avoided for
// a while, and other nodes, if there are any, are tried at once.
func (m *sessionMachine) failUnanswered(now time.Duration, err error) {
	l := &m.lookup
	r := l.attempt
	direct := nodeAddr(l.hint) == r.addr
	if r.relay {
		m.pauseRelay(now)
		if m.relaysOnly(now) {
			m.suspect(now, r.addr)
		}
		l.hint = nil
		m.failAttempt(now, err, 0, false)
		return
	}
	if l.busy = wire.CodeOf(err) == wire.Code_OVERLOADED; l.busy {
		// The node is alive but overloaded: retry with a backoff that grows with
		// the size of the storm.
		m.failAttempt(now, err, m.cfg.backoff(l.round+1, stormMin, max(stormMax, m.storm.window(now)/2)), false)
		return
	}
	m.suspect(now, r.addr)
	if direct {
		m.failAttempt(now, err, 0, m.mayRelay(now, r.addr))
		return
	}
	_, others := m.book.pick(&l.turn, now, r.addr, l.avoid)
	m.failAttempt(now, err, 0, others && l.round < 8)
}

// pauseRelay records that a relay to the probable owner has failed, so that the
// next attempts do not relay to it.
func (m *sessionMachine) pauseRelay(now time.Duration) {
	l := &m.lookup
	l.relayAddr, l.relayAgain = nodeAddr(l.hint), now+suspectTimeouts*m.cfg.responseTimeout
}

// recheckOthers sends a Hello to the nodes that have failed, because the node at addr has refused an attempt. A node that
// is cut off refuses promptly, and so stays healthy. The working nodes may have timed out meanwhile, while they relayed to
// it. Without a Hello they would get no attempt for seconds (P11).
func (m *sessionMachine) recheckOthers(now time.Duration, addr string) {
	pause := max(recheckPause, m.storm.window(now))
	for _, other := range m.book.takeRechecks(now, pause, addr, m.relaysOnly(now)) {
		m.out.add(action{kind: actHello, addr: other})
	}
}
