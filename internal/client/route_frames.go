package client

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// route returns the route of that id, nil if it was dropped.
func (c *core) route(id int) *route {
	for _, r := range []*route{c.serving, c.warm, c.lookup.attempt, c.standby.route} {
		if r != nil && r.id == id {
			return r
		}
	}
	return nil
}

// handleOpened is called when a route's stream is open and its first frame has
// been sent.
func (c *core) handleOpened(now time.Duration, id int) {
	r := c.route(id)
	if r == nil {
		return
	}
	r.opened = true
	if r == c.standby.route {
		r.deadline = now + c.cfg.silence<<silenceDoublingsMax
		c.due = minDue(c.due, r.deadline)
		return
	}
	if r == c.lookup.attempt {
		r.deadline = now + c.attemptTimeout(now, r)
		c.due = minDue(c.due, r.deadline)
	}
	c.flush(now)
}

// handleLost is called when a route's stream broke or, if dialled is false,
// could not be opened.
func (c *core) handleLost(now time.Duration, id int, err error, dialled bool) {
	r := c.route(id)
	switch {
	case r == nil || c.ended != nil:
	case r == c.lookup.attempt:
		if c.isFinalRefusal(r, err) {
			c.end(err)
			return
		}
		if why := c.checkReplaced(now, r, err); why != nil {
			c.end(why)
			return
		}
		c.failUnanswered(now, err)
	case r == c.warm && dialled && c.retryWarm():
	case r == c.warm:
		c.lostWarm(now, dialled, !dialled)
	case r == c.standby.route:
		c.lostStandby(now, err)
	case r == c.serving:
		c.book.suspect(r.addr, now+c.cfg.suspect)
		c.lostServing(now, err, nil, c.slotUnlessStanding())
	}
}

// incompatible reports whether err shows that a node cannot serve this client:
// for example its certificate has expired, or its address now belongs to
// another cluster.
func incompatible(err error) bool {
	switch wire.CodeOf(err) {
	case wire.Code_WRONG_CLUSTER, wire.Code_WRONG_VERSION, wire.Code_NOT_AUTHORISED:
		return true
	}
	return false
}

// isFinalRefusal reports whether err ends the first attachment: the request
// itself is refused, or all known nodes are incompatible.
func (c *core) isFinalRefusal(r *route, err error) bool {
	if c.attached {
		return false
	}
	if incompatible(err) {
		if r.relay && !c.cfg.relay {
			return false // the error may come from the node behind the relay
		}
		if !slices.Contains(c.incompatibles, r.addr) {
			c.incompatibles = append(c.incompatibles, r.addr)
		}
		return !c.book.hasOthers(c.incompatibles, c.cfg.relay)
	}
	switch wire.CodeOf(err) {
	case wire.Code_BAD_REQUEST, wire.Code_BAD_SESSION_ID, wire.Code_SESSION_EXISTS, wire.Code_OPEN_TOO_LATE, wire.Code_FRAME_TOO_LARGE:
		return true
	}
	return false
}

// lostServing handles the loss of the serving route, and starts a lookup.
// During a freeze the pivot may just have happened, so the target first gets
// one response timeout to send Attached.
func (c *core) lostServing(now time.Duration, err error, hint *wire.NodeInfo, wait time.Duration) {
	r := c.serving
	c.serving = nil
	c.act(action{kind: actDrop, route: r.id})
	if c.leaving == detaching {
		c.end(errDetached) // the stream's end is a detach, too
		return
	}
	if c.goneAt == 0 {
		c.goneAt = now
		c.joinStorm(now)
	}
	if c.warm != nil && c.frozen {
		hint = c.warm.target
		wait = max(wait, c.cfg.silence)
	}
	if c.lookup.on {
		c.lookup.lastErr = err
		c.lookup.avoid = "" // the former owner need not be avoided any more
		return
	}
	c.startLookup(now, hint, wait, "")
	if c.lookup.on {
		c.lookup.lastErr = err
	}
}

// handleFrame handles a frame from a node.
func (c *core) handleFrame(now time.Duration, id int, f *wire.ServerFrame) {
	r := c.route(id)
	if r == nil || c.ended != nil {
		return
	}
	c.resetStrangers(f)
	if r == c.standby.route {
		c.handleStandbyFrame(now, r, f)
		return
	}
	switch k := f.Kind.(type) {
	case *wire.ServerFrame_Attached:
		c.gotAttached(now, r, k.Attached)
	case *wire.ServerFrame_Redirect:
		c.gotRedirect(now, r, k.Redirect)
	case *wire.ServerFrame_Response:
		c.handleResponse(now, k.Response)
	case *wire.ServerFrame_Push:
		c.gotPush(now, r, k.Push)
	case *wire.ServerFrame_Pivot:
		c.gotPivot(now, r, k.Pivot)
	case *wire.ServerFrame_Warm:
		if r == c.warm {
			r.warmed = true
			c.noteActivity(now)
		}
	case *wire.ServerFrame_Frozen:
		c.gotFrozen(now, r, k.Frozen)
	case *wire.ServerFrame_Unfrozen:
		if r == c.serving {
			c.noteActivity(now)
			c.dropWarm()
			c.thaw(now)
		}
	case *wire.ServerFrame_Bounced:
		if r == c.warm {
			c.dropWarm() // requests wait for Unfrozen: until then the owner ignores queries
		}
	case *wire.ServerFrame_AckWanted:
		c.noteActivity(now)
		c.sendAck()
	case *wire.ServerFrame_Standing:
		if r == c.lookup.attempt && r.mayStandBy {
			c.gotStanding(now, r, k.Standing)
		}
	case *wire.ServerFrame_Successor:
		if r == c.serving {
			c.setSuccessor(now, k.Successor.GetNode(), k.Successor.GetSpreadUs())
		}
	case *wire.ServerFrame_Bye:
		c.gotBye(now, r, k.Bye)
	}
}

// gotAttached makes r the serving route.
func (c *core) gotAttached(now time.Duration, r *route, a *wire.Attached) {
	if a.GetEpoch() < c.epoch || a.GetSession() != c.cfg.session {
		if r == c.lookup.attempt {
			c.failAttempt(now, wire.Errorf(wire.Code_STALE_EPOCH, "%s serves epoch %d, but %d has been seen", r.addr, a.GetEpoch(), c.epoch), 0, false)
		}
		return
	}
	c.book.trust(r.addr)
	c.reportMove(now, a)
	first := !c.attached
	c.attached = true
	if first {
		c.cluster = a.GetClusterId()
		c.pushNext = a.GetPushNext()
	}
	c.epoch, c.owner, c.token = a.GetEpoch(), a.GetNode(), string(a.GetStreamToken())
	c.pass, c.permission, c.renewal.until = a.GetPass(), a.GetPermission(), 0
	c.ttl = time.Duration(min(a.GetTtlUs(), uint64(wire.TTLMax/time.Microsecond))) * time.Microsecond
	if n := int(a.GetFrameLimit()); n > 0 {
		c.frameLimit = min(n, wire.FrameBytesMax)
	}
	if c.serving != nil && c.serving != r {
		c.act(action{kind: actDrop, route: c.serving.id})
	}
	if h := c.lookup.attempt; h != nil && h != r {
		c.act(action{kind: actDrop, route: h.id})
	} else if h == r {
		c.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr, Relay: r.relay}})
	}
	if c.warm == r {
		c.warm = nil
	} else if c.warm != nil && c.warm.epoch < c.epoch {
		c.dropWarm()
	}
	// Requests sent to the target during the freeze are parked there, and need no
	// resend.
	if !(c.frozen && r.migration != 0) {
		c.resend()
	}
	c.serving, c.lookup, c.goneAt = r, lookup{}, 0
	c.frozen, c.frozenAt = false, 0
	r.serving, r.migration = true, 0
	c.noteActivity(now)
	c.setSuccessor(now, a.GetSuccessor(), a.GetSpreadUs())
	if a.GetPivoted() {
		c.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Confirm{Confirm: &wire.Confirm{Epoch: c.epoch}}}})
	}
	if first {
		c.act(action{kind: actReady})
	}
	c.reportGapOnAttach(a)
	c.admitCalls(now)
	c.repeatPushAck(now)
	c.sendLeave()
}

// reportMove reports a change of owner or epoch to the application. It must be
// called before the core records the new owner.
func (c *core) reportMove(now time.Duration, a *wire.Attached) {
	if !c.attached || a.GetEpoch() == c.epoch && a.GetNode().GetId() == c.owner.GetId() {
		return
	}
	since := now
	if c.goneAt > 0 {
		since = c.goneAt
	}
	if c.frozen && c.frozenAt < since {
		since = c.frozenAt
	}
	c.act(action{kind: actMove, move: Move{
		From: c.owner, To: a.GetNode(), Epoch: a.GetEpoch(), Planned: a.GetPivoted(), Pause: now - since, Gap: a.GetGap(),
	}})
}

func (c *core) gotRedirect(now time.Duration, r *route, d *wire.Redirect) {
	owner := d.GetOwner()
	c.book.learn(owner)
	err := wire.Errorf(wire.Code_NOT_OWNER, "%s redirected to the owner at %s", r.addr, nodeAddr(owner))
	switch {
	case r == c.warm:
		c.lostWarm(now, true, false)
		return
	case r == c.serving:
		c.lostServing(now, err, owner, 0)
		return
	}
	h := &c.lookup
	stale := d.GetEpoch() != 0 && d.GetEpoch() < c.epoch
	if stale || h.hops >= hopsMax || nodeAddr(owner) == "" || nodeAddr(owner) == r.addr && !r.relay {
		h.hint = nil
		c.failAttempt(now, err, 0, false)
		return
	}
	c.book.trust(r.addr)
	if c.keepSlowOwner(now, owner, d.GetEpoch()) {
		return
	}
	c.trustNewOwner(owner, d.GetEpoch())
	h.attempt = nil
	h.lastErr = err
	h.hops++
	h.hint, h.via = owner, r.addr
	c.act(action{kind: actDrop, route: r.id})
	if c.standby.standing && nodeAddr(owner) == c.standby.route.addr {
		c.waitStanding(now) // the standby is about to receive Attached
		return
	}
	// If the owner is suspected and a relay is not allowed yet, look it up again
	// after a pause: it may have been replaced by then.
	if !c.cfg.relay && c.book.suspected(nodeAddr(owner), now) && !c.mayRelay(now, nodeAddr(owner)) {
		h.hint = nil
		h.hops = 0
		h.round++
		c.scheduleLookup(now, c.backoff(h.round, lookupMin, lookupMax))
	}
	c.stepLookup(now)
}

// trustNewOwner clears the suspicion of a node that has become the owner since,
// because it was a former process of the node that did not respond. It does so
// once per epoch, as the node may be out of this client's reach.
func (c *core) trustNewOwner(owner *wire.NodeInfo, epoch uint64) {
	if c.attached && epoch > max(c.epoch, c.trusted) {
		c.trusted = epoch
		c.book.trust(nodeAddr(owner))
	}
}

// gotBye handles a Bye, with which a node ends a stream.
func (c *core) gotBye(now time.Duration, r *route, b *wire.Bye) {
	err := wire.Errorf(b.GetCode(), "%s", b.GetMessage())
	wait := time.Duration(min(b.GetRetryAfterUs(), uint64(time.Minute/time.Microsecond))) * time.Microsecond
	switch {
	case r == c.warm:
		c.byeWarm(now, r, b.GetCode())
	case r == c.serving:
		c.byeServing(now, r, b, err, wait)
	case wire.Succeeds(b.GetClusterId(), c.clusterID()):
		c.handleRestoredCluster(now, r, b.GetClusterId(), err)
	case b.GetCode().EndsSession() && c.endsSession(r, b.GetCode()):
		c.end(c.endErr(err))
	case b.GetCode().RefusesCredentials():
		if c.renewCredentials(now, err) {
			c.failAttempt(now, err, 0, true)
		}
	case c.isFinalRefusal(r, err), !c.attached && b.GetCode() == wire.Code_TOO_MANY:
		c.end(err) // TOO_MANY: the session has its maximum of clients
	case incompatible(err):
		if why := c.checkReplaced(now, r, err); why != nil {
			c.end(why)
			return
		}
		c.failUnanswered(now, err)
	default:
		if b.GetCode() == wire.Code_SHUTTING_DOWN {
			c.book.suspect(r.addr, now+c.cfg.suspect)
		}
		if r.relay && b.GetCode() == wire.Code_UNAVAILABLE {
			c.lookup.relayAddr, c.lookup.relayAgain = nodeAddr(c.lookup.hint), now+c.cfg.suspect
		}
		c.lookup.hint = nil
		c.failAttempt(now, err, wait, false)
	}
}

// endsSession reports whether an attempt's refusal with a session-ending code
// really ends this session.
func (c *core) endsSession(r *route, code wire.Code) bool {
	switch code {
	case wire.Code_UNKNOWN_SESSION:
		// While it is being opened, an Attach may come before the Open.
		return c.attached || c.cfg.open == nil
	case wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		// Likewise; the refusal is then about a former session with the same id.
		return c.attached || c.cfg.open == nil || r.asOpen
	}
	return true
}

func (c *core) byeServing(now time.Duration, r *route, b *wire.Bye, err error, wait time.Duration) {
	switch {
	case b.GetCode() == wire.Code_DISPLACED && c.lookup.on:
		// Our own next attachment displaced this one.
		c.lostServing(now, err, nil, wait)
	case b.GetCode().EndsSession(), b.GetCode() == wire.Code_PERMISSION_DENIED && c.leaving == closing:
		c.end(c.endErr(err))
	case b.GetCode() == wire.Code_OK && c.leaving == detaching:
		c.end(errDetached)
	default:
		if b.GetCode() == wire.Code_SHUTTING_DOWN {
			c.book.suspect(r.addr, now+c.cfg.suspect)
			wait = max(wait, c.slotUnlessStanding()) // all its clients get this
		}
		c.lostServing(now, err, nil, wait)
	}
}

var (
	errDetached = wire.Errorf(wire.Code_NOT_ATTACHED, "this client has left the session; resume it to continue")
	errClosed   = wire.Errorf(wire.Code_SESSION_CLOSED, "the session was closed")
)

// endErr maps the end of a session that was to be closed to success.
func (c *core) endErr(err error) error {
	if c.leaving == closing {
		switch wire.CodeOf(err) {
		case wire.Code_SESSION_CLOSED, wire.Code_UNKNOWN_SESSION, wire.Code_SESSION_EXPIRED:
			return errClosed
		}
	}
	return err
}
