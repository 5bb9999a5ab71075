package client

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// findRoute returns the route of that id, nil if it was dropped.
func (m *sessionMachine) findRoute(id int) *route {
	for _, r := range m.routes() {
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
	switch r {
	case m.standby.route:
		r.deadline = now + m.cfg.responseTimeout<<timeoutDoublingsMax
	case m.lookup.attempt:
		r.deadline = now + m.attemptTimeout(now, r)
	case m.warm:
		m.flush(now)
	}
	m.out.wakeAt(r.deadline)
}

// handleLost is called when a route's stream broke or, if dialled is false,
// could not be opened.
func (m *sessionMachine) handleLost(now time.Duration, id int, err error, dialled bool) {
	r := m.findRoute(id)
	switch {
	case r == nil:
	case r == m.lookup.attempt && m.isFinalRefusal(r, err):
		m.end(err)
	case r == m.lookup.attempt:
		m.failAttemptOrSession(now, r, err)
	case r == m.warm && dialled && m.retryWarm():
	case r == m.warm:
		m.handleWarmLost(now, dialled, !dialled)
	case r == m.standby.route:
		m.standby.fail(now, m.storm.spread, err)
	case r == m.serving:
		m.suspect(now, r.addr)
		m.handleServingLost(now, err, nil, m.reconnectDelay())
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
	if m.state.wasAttached() {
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
	m.out.drop(m.serving)
	m.serving = nil
	wasSearching := m.state.searching()
	m.state.apply(eventLost)
	switch {
	case m.leaving == detaching:
		m.end(errDetached) // the stream's end is a detach, too
	case wasSearching:
		m.lookup.lastErr = err
		m.lookup.avoid = "" // the former owner need not be avoided any more
	case m.state.frozen() && m.warm != nil:
		m.startLookup(now, lookup{hint: m.warm.move.GetTarget(), nextAt: now + max(wait, m.cfg.responseTimeout), lastErr: err})
	default:
		m.startLookup(now, lookup{hint: hint, nextAt: now + wait, lastErr: err})
	}
}

// handleFrame handles a frame from a node.
func (m *sessionMachine) handleFrame(now time.Duration, id int, f *wire.ServerFrame) {
	r := m.findRoute(id)
	if r == nil {
		return
	}
	m.resetForeignNodes(f)
	if r == m.standby.route {
		m.handleStandbyFrame(now, r, f)
		return
	}
	if r == m.serving {
		m.noteFrame(now, f)
	}
	switch k := f.Kind.(type) {
	case *wire.ServerFrame_Attached:
		m.handleAttached(now, r, k.Attached)
	case *wire.ServerFrame_Redirect:
		m.handleRedirect(now, r, k.Redirect)
	case *wire.ServerFrame_Response:
		m.handleResponse(now, k.Response)
	case *wire.ServerFrame_Push:
		if r == m.serving && k.Push.GetEpoch() >= m.epoch && k.Push.GetSeq() > m.pushes.received {
			m.pushes.receive(now, k.Push)
		}
	case *wire.ServerFrame_Signals:
		m.handleSignals(r, k.Signals)
	case *wire.ServerFrame_StreamOutput:
		m.handleStreamOutput(now, r, k.StreamOutput)
	case *wire.ServerFrame_FollowedReply:
		m.handleFollowedReply(r, k.FollowedReply)
	case *wire.ServerFrame_Pivot:
		m.handlePivot(now, r, k.Pivot)
	case *wire.ServerFrame_Warm:
		if r == m.warm {
			r.accepted = true
			m.lastActivity = now
		}
	case *wire.ServerFrame_Frozen:
		m.handleFrozen(now, r, k.Frozen)
	case *wire.ServerFrame_Unfrozen:
		if r == m.serving {
			m.lastActivity = now
			m.dropWarm()
			m.resumeAfterAbort(now)
		}
	case *wire.ServerFrame_Bounced:
		if r == m.warm {
			m.dropWarm() // requests wait for Unfrozen: until then the owner ignores queries
		}
	case *wire.ServerFrame_AckWanted: // a node also sends it while a large frame arrives
		m.lastActivity, m.timeouts = now, 0
		m.sendAck()
	case *wire.ServerFrame_Standing:
		if r == m.lookup.attempt && r.mayStandBy {
			m.handleStanding(now, r, k.Standing)
		}
	case *wire.ServerFrame_Successor:
		if r == m.serving {
			m.setSuccessor(now, k.Successor)
		}
	case *wire.ServerFrame_Bye:
		m.handleBye(now, r, k.Bye)
	}
}

// handleAttached makes r the serving route.
func (m *sessionMachine) handleAttached(now time.Duration, r *route, a *wire.Attached) {
	if a.GetEpoch() < m.epoch || a.GetSession() != m.cfg.session {
		if r == m.lookup.attempt {
			m.failAttempt(
				now,
				wire.Errorf(wire.Code_STALE_EPOCH, "%s serves epoch %d, but %d has been seen", r.addr, a.GetEpoch(), m.epoch),
				0,
				false,
			)
		}
		return
	}
	m.book.health.trust(r.addr)
	m.reportMove(now, a)
	first, parked := !m.state.wasAttached(), m.state.frozen() && r == m.warm
	if first {
		m.cluster = a.GetClusterId()
		if m.cfg.login {
			m.known = a.GetLastPush()
		}
		m.pushes.first = a.GetPushNext()
	}
	m.epoch, m.owner = a.GetEpoch(), a.GetNode()
	m.pass, m.permission, m.renewal.until = a.GetPass(), a.GetPermission(), 0
	m.refusesClose = a.GetRefusesClose()
	if m.identityTag == "" {
		m.identityTag = a.GetIdentityTag()
	}
	m.recovery, m.ttl = a.GetRecovery(), microseconds(a.GetTtlUs(), wire.TTLNever)
	if n := int(a.GetFrameLimit()); n > 0 {
		m.frameLimit = min(n, wire.FrameBytesMax)
	}
	if m.serving != r {
		m.out.drop(m.serving)
	}
	if m.lookup.attempt == r {
		m.out.reportAttempt(r, nil)
	} else {
		m.out.drop(m.lookup.attempt)
	}
	if m.warm == r {
		m.warm = nil
	} else if m.warm != nil && m.warm.move.GetEpoch() < m.epoch {
		m.dropWarm()
	}
	// Requests sent to the target during the freeze are parked there, and need no
	// resend.
	if !parked {
		m.calls.resend()
	}
	m.state.apply(eventAttached)
	m.serving, m.lookup, m.line = r, lookup{}, lineWatch{}
	m.lastActivity = now
	m.setSuccessor(now, &wire.Successor{Node: a.GetSuccessor(), SpreadUs: a.GetSpreadUs(), StandBySoon: a.GetStandBySoon()})
	if a.GetPivoted() {
		m.out.send(r, &wire.ClientFrame{Kind: &wire.ClientFrame_Confirm{Confirm: &wire.Confirm{Epoch: m.epoch}}})
	}
	if first {
		m.out.add(action{kind: actReady})
	}
	m.pushes.reportGapOnAttach(a)
	m.admitCalls(now)
	m.pushes.repeatAck(now)
	m.resumeSignals(now)
	m.resumeStreams(now)
	m.resumeFollowed()
	m.sendLeave()
}

// reportMove reports a change of owner or epoch to the application. It must be
// called before the machine records the new owner.
func (m *sessionMachine) reportMove(now time.Duration, a *wire.Attached) {
	if !m.state.wasAttached() || a.GetEpoch() == m.epoch && a.GetNode().GetId() == m.owner.GetId() {
		return
	}
	since := now
	if m.state.searching() {
		since = m.lookup.since
	}
	if m.state.frozen() && m.frozenAt < since {
		since = m.frozenAt
	}
	m.out.add(action{kind: actMove, move: Move{
		From: m.owner, To: a.GetNode(), Epoch: a.GetEpoch(), Planned: a.GetPivoted(), Pause: now - since, Gap: a.GetGap(),
	}})
}

// handleRedirect handles a Redirect, with which a node names the session's owner.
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
	m.book.health.trust(r.addr)
	if m.keepSlowOwner(now, owner, d.GetEpoch()) {
		return
	}
	m.trustNewOwner(owner, d.GetEpoch())
	l.attempt = nil
	l.lastErr = err
	l.hops++
	l.hint, l.via = owner, r.addr
	m.out.drop(r)
	if m.standby.standing() && nodeAddr(owner) == m.standby.route.addr && !m.dropStandbyIfOverdue(now) {
		m.awaitStandby(now) // the standby is about to receive Attached
		return
	}
	// If the owner is suspected and a relay is not allowed yet, look it up again
	// after a pause: it may have been replaced by then.
	if !m.relaysOnly(now) && m.isSuspected(now, nodeAddr(owner)) && !m.mayRelay(now, nodeAddr(owner)) {
		m.pauseLookup(now, lookupMin, lookupMax)
		return
	}
	m.stepLookup(now)
}

// trustNewOwner clears the suspicion of a node that has become the owner since,
// because it was a former process of the node that did not respond. It does so
// once per epoch, as the node may be out of this client's reach.
func (m *sessionMachine) trustNewOwner(owner *wire.NodeInfo, epoch uint64) {
	if m.state.wasAttached() && epoch > max(m.epoch, m.trusted) {
		m.trusted = epoch
		m.book.health.trust(nodeAddr(owner))
	}
}

// handleBye handles a Bye, with which a node ends a stream.
func (m *sessionMachine) handleBye(now time.Duration, r *route, b *wire.Bye) {
	err := wire.Errorf(b.GetCode(), "%s", b.GetMessage())
	wait := microseconds(b.GetRetryAfterUs(), time.Minute)
	if r.asOpen && (b.GetCode() == wire.Code_BUDGET_EXCEEDED || b.GetCode() == wire.Code_QUOTA_EXCEEDED) {
		m.openCopies--
	}
	switch {
	case r == m.warm:
		m.handleWarmBye(now, r, b.GetCode())
	case r == m.serving:
		m.handleServingBye(now, r, b, err, wait)
	case wire.SameLineage(b.GetClusterId(), m.clusterID()):
		m.handleRestoredCluster(now, r, b.GetClusterId(), err)
	case m.cfg.anyID && r.asOpen && len(b.GetOtherNonce()) == wire.IDBytes:
		m.end(idOffer{err, b.GetOtherNonce(), r.addr})
	case b.GetCode().EndsSession() && m.endsSession(r, b.GetCode()):
		m.end(m.finalError(err))
	case b.GetCode().RefusesCredentials():
		if m.renewCredentials(now, err) {
			m.failAttempt(now, err, 0, true)
		}
	case m.isFinalRefusal(r, err), !m.state.wasAttached() && b.GetCode() == wire.Code_TOO_MANY:
		m.end(err) // TOO_MANY: the session has its maximum of clients
	case isIncompatible(err):
		m.failAttemptOrSession(now, r, err)
	default:
		// A node that took seconds to refuse would take as long again.
		refusedLate := b.GetCode() == wire.Code_UNAVAILABLE && r.extensions > 0
		if b.GetCode() == wire.Code_SHUTTING_DOWN || refusedLate {
			m.suspect(now, r.addr)
		}
		if r.relay && b.GetCode() == wire.Code_UNAVAILABLE {
			m.pauseRelay(now)
		}
		if b.GetCode() == wire.Code_UNAVAILABLE {
			m.recheckOthers(now, r.addr)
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
		return m.state.wasAttached() || m.cfg.open == nil
	case wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		// Likewise; the refusal is then about a former session with the same id.
		return m.state.wasAttached() || m.cfg.open == nil || r.asOpen
	}
	return true
}

// handleServingBye handles a Bye from the owner.
func (m *sessionMachine) handleServingBye(now time.Duration, r *route, b *wire.Bye, err error, wait time.Duration) {
	switch {
	case b.GetCode() == wire.Code_DISPLACED && m.state.searching():
		// This client's next attachment displaced this one.
		m.handleServingLost(now, err, nil, wait)
	case b.GetCode().EndsSession(), b.GetCode() == wire.Code_PERMISSION_DENIED && m.leaving == closing:
		m.end(m.finalError(err))
	case b.GetCode() == wire.Code_OK && m.leaving == detaching:
		m.end(errDetached)
	default:
		if b.GetCode() == wire.Code_SHUTTING_DOWN {
			m.suspect(now, r.addr)
			wait = max(wait, m.reconnectDelay()) // all its clients get this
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
	if m.leaving == closing && wire.CodeOf(err).IsGone() {
		return errClosed
	}
	return err
}

// microseconds converts a duration from a frame, and bounds it by limit.
func microseconds(us uint64, limit time.Duration) time.Duration {
	return time.Duration(min(us, uint64(limit/time.Microsecond))) * time.Microsecond
}
