package client

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// findRoute returns the route of that id, nil if it was dropped.
func (m *sessionMachine) findRoute(id int) *route {
	for _, r := range []*route{m.serving, m.warm, m.lookup.attempt, m.standby.route} {
		if r != nil && r.id == id {
			return r
		}
	}
	return nil
}

// handleOpened is called when a route's stream is open and its first frame has
// been sent.
func (m *sessionMachine) handleOpened(now time.Duration, id int) {
	r := m.findRoute(id)
	if r == nil {
		return
	}
	r.opened = true
	if r == m.standby.route {
		r.deadline = now + m.cfg.responseTimeout<<timeoutDoublingsMax
		m.due = minDue(m.due, r.deadline)
		return
	}
	if r == m.lookup.attempt {
		r.deadline = now + m.attemptTimeout(now, r)
		m.due = minDue(m.due, r.deadline)
	}
	m.flush(now)
}

// handleLost is called when a route's stream broke or, if dialled is false,
// could not be opened.
func (m *sessionMachine) handleLost(now time.Duration, id int, err error, dialled bool) {
	r := m.findRoute(id)
	switch {
	case r == nil || m.ended != nil:
	case r == m.lookup.attempt:
		if m.isFinalRefusal(r, err) {
			m.end(err)
			return
		}
		if why := m.checkReplaced(now, r, err); why != nil {
			m.end(why)
			return
		}
		m.failUnanswered(now, err)
	case r == m.warm && dialled && m.retryWarm():
	case r == m.warm:
		m.handleWarmLost(now, dialled, !dialled)
	case r == m.standby.route:
		m.lostStandby(now, err)
	case r == m.serving:
		m.book.suspect(r.addr, now+m.cfg.suspectFor)
		m.handleServingLost(now, err, nil, m.slotUnlessStanding())
	}
}

// isIncompatible reports whether err shows that a node cannot serve this client:
// for example its certificate has expired, or its address now belongs to
// another cluster.
func isIncompatible(err error) bool {
	switch wire.CodeOf(err) {
	case wire.Code_WRONG_CLUSTER, wire.Code_WRONG_VERSION, wire.Code_NOT_AUTHORISED:
		return true
	}
	return false
}

// isFinalRefusal reports whether err ends the first attachment: the request
// itself is refused, or all known nodes are incompatible.
func (m *sessionMachine) isFinalRefusal(r *route, err error) bool {
	if m.wasAttached {
		return false
	}
	if isIncompatible(err) {
		if r.relay && !m.cfg.relay {
			return false // the error may come from the node behind the relay
		}
		if !slices.Contains(m.incompatibles, r.addr) {
			m.incompatibles = append(m.incompatibles, r.addr)
		}
		return !m.book.hasOthers(m.incompatibles, m.cfg.relay)
	}
	switch wire.CodeOf(err) {
	case wire.Code_BAD_REQUEST, wire.Code_BAD_SESSION_ID, wire.Code_SESSION_EXISTS, wire.Code_OPEN_TOO_LATE, wire.Code_FRAME_TOO_LARGE:
		return true
	}
	return false
}

// handleServingLost handles the loss of the serving route, and starts a lookup.
// During a freeze the pivot may just have happened, so the target first gets
// one response timeout to send Attached.
func (m *sessionMachine) handleServingLost(now time.Duration, err error, hint *wire.NodeInfo, wait time.Duration) {
	r := m.serving
	m.serving = nil
	m.act(action{kind: actDrop, route: r.id})
	if m.leaving == detaching {
		m.end(errDetached) // the stream's end is a detach, too
		return
	}
	if m.goneAt == 0 {
		m.goneAt = now
		m.joinStorm(now)
	}
	if m.warm != nil && m.frozen {
		hint = m.warm.target
		wait = max(wait, m.cfg.responseTimeout)
	}
	if m.lookup.on {
		m.lookup.lastErr = err
		m.lookup.avoid = "" // the former owner need not be avoided any more
		return
	}
	m.startLookup(now, hint, wait, "")
	if m.lookup.on {
		m.lookup.lastErr = err
	}
}

// handleFrame handles a frame from a node.
func (m *sessionMachine) handleFrame(now time.Duration, id int, f *wire.ServerFrame) {
	r := m.findRoute(id)
	if r == nil || m.ended != nil {
		return
	}
	m.resetStrangers(f)
	if r == m.standby.route {
		m.handleStandbyFrame(now, r, f)
		return
	}
	switch k := f.Kind.(type) {
	case *wire.ServerFrame_Attached:
		m.handleAttached(now, r, k.Attached)
	case *wire.ServerFrame_Redirect:
		m.handleRedirect(now, r, k.Redirect)
	case *wire.ServerFrame_Response:
		m.handleResponse(now, k.Response)
	case *wire.ServerFrame_Push:
		m.handlePush(now, r, k.Push)
	case *wire.ServerFrame_Pivot:
		m.handlePivot(now, r, k.Pivot)
	case *wire.ServerFrame_Warm:
		if r == m.warm {
			r.warmed = true
			m.noteActivity(now)
		}
	case *wire.ServerFrame_Frozen:
		m.handleFrozen(now, r, k.Frozen)
	case *wire.ServerFrame_Unfrozen:
		if r == m.serving {
			m.noteActivity(now)
			m.dropWarm()
			m.resumeAfterAbort(now)
		}
	case *wire.ServerFrame_Bounced:
		if r == m.warm {
			m.dropWarm() // requests wait for Unfrozen: until then the owner ignores queries
		}
	case *wire.ServerFrame_AckWanted:
		m.noteActivity(now)
		m.sendAck()
	case *wire.ServerFrame_Standing:
		if r == m.lookup.attempt && r.mayStandBy {
			m.handleStanding(now, r, k.Standing)
		}
	case *wire.ServerFrame_Successor:
		if r == m.serving {
			m.setSuccessor(now, k.Successor.GetNode(), k.Successor.GetSpreadUs())
		}
	case *wire.ServerFrame_Bye:
		m.handleBye(now, r, k.Bye)
	}
}

// handleAttached makes r the serving route.
func (m *sessionMachine) handleAttached(now time.Duration, r *route, a *wire.Attached) {
	if a.GetEpoch() < m.epoch || a.GetSession() != m.cfg.session {
		if r == m.lookup.attempt {
			m.failAttempt(now, wire.Errorf(wire.Code_STALE_EPOCH, "%s serves epoch %d, but %d has been seen", r.addr, a.GetEpoch(), m.epoch), 0, false)
		}
		return
	}
	m.book.trust(r.addr)
	m.reportMove(now, a)
	first := !m.wasAttached
	m.wasAttached = true
	if first {
		m.cluster = a.GetClusterId()
		m.pushNext = a.GetPushNext()
	}
	m.epoch, m.owner, m.token = a.GetEpoch(), a.GetNode(), string(a.GetStreamToken())
	m.pass, m.permission, m.renewal.until = a.GetPass(), a.GetPermission(), 0
	m.ttl = time.Duration(min(a.GetTtlUs(), uint64(wire.TTLMax/time.Microsecond))) * time.Microsecond
	if n := int(a.GetFrameLimit()); n > 0 {
		m.frameLimit = min(n, wire.FrameBytesMax)
	}
	if m.serving != nil && m.serving != r {
		m.act(action{kind: actDrop, route: m.serving.id})
	}
	if l := m.lookup.attempt; l != nil && l != r {
		m.act(action{kind: actDrop, route: l.id})
	} else if l == r {
		m.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr, Relay: r.relay}})
	}
	if m.warm == r {
		m.warm = nil
	} else if m.warm != nil && m.warm.epoch < m.epoch {
		m.dropWarm()
	}
	// Requests sent to the target during the freeze are parked there, and need no
	// resend.
	if !(m.frozen && r.migration != 0) {
		m.resend()
	}
	m.serving, m.lookup, m.goneAt = r, lookup{}, 0
	m.frozen, m.frozenAt = false, 0
	r.serving, r.migration = true, 0
	m.noteActivity(now)
	m.setSuccessor(now, a.GetSuccessor(), a.GetSpreadUs())
	if a.GetPivoted() {
		m.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Confirm{Confirm: &wire.Confirm{Epoch: m.epoch}}}})
	}
	if first {
		m.act(action{kind: actReady})
	}
	m.reportGapOnAttach(a)
	m.admitCalls(now)
	m.repeatPushAck(now)
	m.sendLeave()
}

// reportMove reports a change of owner or epoch to the application. It must be
// called before the machine records the new owner.
func (m *sessionMachine) reportMove(now time.Duration, a *wire.Attached) {
	if !m.wasAttached || a.GetEpoch() == m.epoch && a.GetNode().GetId() == m.owner.GetId() {
		return
	}
	since := now
	if m.goneAt > 0 {
		since = m.goneAt
	}
	if m.frozen && m.frozenAt < since {
		since = m.frozenAt
	}
	m.act(action{kind: actMove, move: Move{
		From: m.owner, To: a.GetNode(), Epoch: a.GetEpoch(), Planned: a.GetPivoted(), Pause: now - since, Gap: a.GetGap(),
	}})
}

func (m *sessionMachine) handleRedirect(now time.Duration, r *route, d *wire.Redirect) {
	owner := d.GetOwner()
	m.book.learn(owner)
	err := wire.Errorf(wire.Code_NOT_OWNER, "%s redirected to the owner at %s", r.addr, nodeAddr(owner))
	switch {
	case r == m.warm:
		m.handleWarmLost(now, true, false)
		return
	case r == m.serving:
		m.handleServingLost(now, err, owner, 0)
		return
	}
	l := &m.lookup
	stale := d.GetEpoch() != 0 && d.GetEpoch() < m.epoch
	if stale || l.hops >= hopsMax || nodeAddr(owner) == "" || nodeAddr(owner) == r.addr && !r.relay {
		l.hint = nil
		m.failAttempt(now, err, 0, false)
		return
	}
	m.book.trust(r.addr)
	if m.keepSlowOwner(now, owner, d.GetEpoch()) {
		return
	}
	m.trustNewOwner(owner, d.GetEpoch())
	l.attempt = nil
	l.lastErr = err
	l.hops++
	l.hint, l.via = owner, r.addr
	m.act(action{kind: actDrop, route: r.id})
	if m.standby.standing && nodeAddr(owner) == m.standby.route.addr {
		m.awaitStandby(now) // the standby is about to receive Attached
		return
	}
	// If the owner is suspected and a relay is not allowed yet, look it up again
	// after a pause: it may have been replaced by then.
	if !m.cfg.relay && m.book.suspected(nodeAddr(owner), now) && !m.mayRelay(now, nodeAddr(owner)) {
		l.hint = nil
		l.hops = 0
		l.round++
		m.scheduleLookup(now, m.backoff(l.round, lookupMin, lookupMax))
	}
	m.stepLookup(now)
}

// trustNewOwner clears the suspicion of a node that has become the owner since,
// because it was a former process of the node that did not respond. It does so
// once per epoch, as the node may be out of this client's reach.
func (m *sessionMachine) trustNewOwner(owner *wire.NodeInfo, epoch uint64) {
	if m.wasAttached && epoch > max(m.epoch, m.trusted) {
		m.trusted = epoch
		m.book.trust(nodeAddr(owner))
	}
}

// handleBye handles a Bye, with which a node ends a stream.
func (m *sessionMachine) handleBye(now time.Duration, r *route, b *wire.Bye) {
	err := wire.Errorf(b.GetCode(), "%s", b.GetMessage())
	wait := time.Duration(min(b.GetRetryAfterUs(), uint64(time.Minute/time.Microsecond))) * time.Microsecond
	switch {
	case r == m.warm:
		m.handleWarmBye(now, r, b.GetCode())
	case r == m.serving:
		m.handleServingBye(now, r, b, err, wait)
	case wire.Succeeds(b.GetClusterId(), m.clusterID()):
		m.handleRestoredCluster(now, r, b.GetClusterId(), err)
	case b.GetCode().EndsSession() && m.endsSession(r, b.GetCode()):
		m.end(m.finalError(err))
	case b.GetCode().RefusesCredentials():
		if m.renewCredentials(now, err) {
			m.failAttempt(now, err, 0, true)
		}
	case m.isFinalRefusal(r, err), !m.wasAttached && b.GetCode() == wire.Code_TOO_MANY:
		m.end(err) // TOO_MANY: the session has its maximum of clients
	case isIncompatible(err):
		if why := m.checkReplaced(now, r, err); why != nil {
			m.end(why)
			return
		}
		m.failUnanswered(now, err)
	default:
		if b.GetCode() == wire.Code_SHUTTING_DOWN {
			m.book.suspect(r.addr, now+m.cfg.suspectFor)
		}
		if r.relay && b.GetCode() == wire.Code_UNAVAILABLE {
			m.lookup.relayAddr, m.lookup.relayAgain = nodeAddr(m.lookup.hint), now+m.cfg.suspectFor
		}
		m.lookup.hint = nil
		m.failAttempt(now, err, wait, false)
	}
}

// endsSession reports whether an attempt's refusal with a session-ending code
// really ends this session.
func (m *sessionMachine) endsSession(r *route, code wire.Code) bool {
	switch code {
	case wire.Code_UNKNOWN_SESSION:
		// While it is being opened, an Attach may come before the Open.
		return m.wasAttached || m.cfg.open == nil
	case wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		// Likewise; the refusal is then about a former session with the same id.
		return m.wasAttached || m.cfg.open == nil || r.asOpen
	}
	return true
}

func (m *sessionMachine) handleServingBye(now time.Duration, r *route, b *wire.Bye, err error, wait time.Duration) {
	switch {
	case b.GetCode() == wire.Code_DISPLACED && m.lookup.on:
		// Our own next attachment displaced this one.
		m.handleServingLost(now, err, nil, wait)
	case b.GetCode().EndsSession(), b.GetCode() == wire.Code_PERMISSION_DENIED && m.leaving == closing:
		m.end(m.finalError(err))
	case b.GetCode() == wire.Code_OK && m.leaving == detaching:
		m.end(errDetached)
	default:
		if b.GetCode() == wire.Code_SHUTTING_DOWN {
			m.book.suspect(r.addr, now+m.cfg.suspectFor)
			wait = max(wait, m.slotUnlessStanding()) // all its clients get this
		}
		m.handleServingLost(now, err, nil, wait)
	}
}

var (
	errDetached = wire.Errorf(wire.Code_NOT_ATTACHED, "this client has left the session; resume it to continue")
	errClosed   = wire.Errorf(wire.Code_SESSION_CLOSED, "the session was closed")
)

// finalError maps the end of a session that was to be closed to success.
func (m *sessionMachine) finalError(err error) error {
	if m.leaving == closing {
		switch wire.CodeOf(err) {
		case wire.Code_SESSION_CLOSED, wire.Code_UNKNOWN_SESSION, wire.Code_SESSION_EXPIRED:
			return errClosed
		}
	}
	return err
}
