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
	// stormSilences is how many response timeouts a storm may last after its
	// reconnect window.
	stormSilences = 4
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
func (c *core) slot() time.Duration {
	return time.Duration(c.cfg.slot * float64(c.standby.spread))
}

// slotUnlessStanding is slot, or 0 if the standby stream is already
// established.
func (c *core) slotUnlessStanding() time.Duration {
	if c.standby.route != nil && c.standby.standing {
		return 0
	}
	return c.slot()
}

// stormWindow returns the reconnect window of the current storm, or the window
// that would apply if the owner were lost now; 0 means none. A storm's window
// still applies after attaching to the successor, which has few clients yet: a
// client that loses the successor competes with the same crowd.
func (c *core) stormWindow(now time.Duration) time.Duration {
	if s := &c.standby; now < s.stormEnd {
		return max(s.spread, s.storm)
	}
	return c.standby.spread
}

// joinStorm records that a reconnect storm has begun: all clients of the owner
// have lost it.
func (c *core) joinStorm(now time.Duration) {
	if s := &c.standby; s.spread > 0 {
		s.storm = c.stormWindow(now)
		s.stormEnd = now + 2*s.storm + stormBusy
	}
}

// awaitsSuccessor reports whether attempts at other nodes must wait, because
// this client is connecting to the successor during a storm. A connection to a
// third node would double the load.
func (c *core) awaitsSuccessor(now time.Duration) bool {
	s := &c.standby
	spread := c.stormWindow(now)
	return spread > 0 && s.route != nil && (!s.standing || c.lookup.round > 0) &&
		now < c.goneAt+spread+stormSilences*c.cfg.silence
}

// setSuccessor records the successor and reconnect window that the owner
// announced.
func (c *core) setSuccessor(now time.Duration, next *wire.NodeInfo, spreadUS uint64) {
	s := &c.standby
	s.spread = time.Duration(min(spreadUS, uint64(spreadMax/time.Microsecond))) * time.Microsecond
	s.next = nil
	if nodeAddr(next) != "" && !c.cfg.relay {
		s.next = next
		c.book.learn(next)
	}
	if s.route != nil && s.route.addr != nodeAddr(s.next) {
		c.dropStandby()
	}
	s.fails = 0
	c.planStandby(now, standbyWithin)
}

// planStandby schedules the standby stream for a random time up to within from
// now, if it is wanted and missing.
func (c *core) planStandby(now, within time.Duration) {
	s := &c.standby
	if !c.cfg.standby || s.next == nil || s.route != nil {
		s.at = 0
		return
	}
	s.at = now + 1 + c.cfg.jitter(within)
	c.due = minDue(c.due, s.at)
}

// tickStandby opens the standby stream when it is due, or when the owner is
// silent. It returns when it is next due.
func (c *core) tickStandby(now time.Duration) (due time.Duration) {
	s := &c.standby
	if r := s.route; r != nil && !s.standing && r.deadline > 0 {
		if r.deadline > now {
			return r.deadline
		}
		c.lostStandby(now, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	}
	if s.route == nil && s.at == 0 && s.next != nil && s.fails == 0 && c.serving != nil && !c.lookup.on {
		if since, ok := c.waitingSince(); ok {
			since = max(since, c.lastActivity)
			c.tickProbe(now, since)
			if at := max(since+c.silenceLimit()/2+c.slot(), c.probeDeadline(since)); at > now {
				return at
			}
			if c.isSlow(since) {
				return 0
			}
			s.late = true
			c.joinStorm(now)
			c.openStandby(now)
			return 0
		}
	}
	if s.at > 0 && s.at <= now {
		c.openStandby(now)
	}
	return s.at
}

// openStandby opens the standby stream.
func (c *core) openStandby(now time.Duration) {
	s := &c.standby
	s.at, s.standing = 0, false
	s.route = c.newRoute(nodeAddr(s.next), false)
	a := c.attachReq(false, "")
	a.Standby = true
	c.act(action{kind: actDial, route: s.route.id, addr: s.route.addr, storm: c.stormWindow(now), frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: a}}})
}

func (c *core) dropStandby() {
	s := &c.standby
	if s.route != nil {
		c.act(action{kind: actDrop, route: s.route.id})
	}
	s.route, s.standing, s.late = nil, false, false
}

// endSilence closes a standby stream that was opened because of a silence, now
// that a response has arrived.
func (c *core) endSilence() {
	s := &c.standby
	if c.lookup.on || !s.late && s.fails == 0 {
		return
	}
	if s.late {
		c.dropStandby()
	}
	if !c.cfg.standby {
		s.fails = 0
	}
}

// gotStanding turns an attempt at the successor, which reports a valid owner,
// into the standby stream. The lookup then tries that owner, unless it is
// unresponsive.
func (c *core) gotStanding(now time.Duration, r *route, f *wire.Standing) {
	s, h := &c.standby, &c.lookup
	c.book.trust(r.addr)
	c.book.learn(f.GetOwner())
	if c.keepSlowOwner(now, f.GetOwner(), f.GetEpoch()) {
		return
	}
	c.dropStandby() // a standby stream dialled in parallel with the attempt
	s.route, s.standing, s.late, s.at, s.fails = r, true, !c.cfg.standby, 0, 0
	h.attempt = nil
	c.trustNewOwner(f.GetOwner(), f.GetEpoch())
	addr := nodeAddr(f.GetOwner())
	speaks := addr == r.addr && f.GetEpoch() > c.epoch // the successor is the owner now, and will send Attached
	if speaks || addr == "" || addr == h.avoid || f.GetEpoch() < c.epoch || c.book.suspected(addr, now) {
		c.waitStanding(now)
		return
	}
	h.hops++
	h.hint, h.via = f.GetOwner(), r.addr
	c.stepLookup(now)
}

// waitStanding pauses the lookup to give the successor time to respond on the
// standby stream.
func (c *core) waitStanding(now time.Duration) {
	h := &c.lookup
	h.hint, h.hops = nil, 0
	h.round++
	c.scheduleLookup(now, c.backoff(h.round, c.cfg.silence/2, c.cfg.silence))
	c.stepLookup(now)
}

// lostStandby handles a standby stream that broke or was refused.
func (c *core) lostStandby(now time.Duration, err error) {
	s := &c.standby
	c.act(action{kind: actAttempt, attempt: Attempt{Addr: s.route.addr, Err: err}})
	c.dropStandby()
	s.fails++
	s.at = 0
	if c.cfg.standby && s.next != nil {
		s.at = now + max(c.backoff(s.fails, standbyAgainMin, standbyAgainMax), c.cfg.jitter(s.spread+1))
		c.due = minDue(c.due, s.at)
	}
}

// handleStandbyFrame handles a frame from the successor.
func (c *core) handleStandbyFrame(now time.Duration, r *route, f *wire.ServerFrame) {
	s := &c.standby
	switch k := f.Kind.(type) {
	case *wire.ServerFrame_Standing:
		s.standing, s.fails = true, 0
	case *wire.ServerFrame_Attached:
		if a := k.Attached; a.GetEpoch() >= c.epoch && a.GetSession() == c.cfg.session {
			c.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr}})
			s.route, s.standing, s.late = nil, false, false
			c.gotAttached(now, r, a)
			return
		}
		c.lostStandby(now, wire.Errorf(wire.Code_STALE_EPOCH, "%s serves an epoch that is over", r.addr))
	case *wire.ServerFrame_Redirect:
		c.standbyRedirect(now, r, k.Redirect)
	case *wire.ServerFrame_Bye:
		c.standbyBye(now, wire.Errorf(k.Bye.GetCode(), "%s", k.Bye.GetMessage()))
	}
}

// standbyBye handles the successor's end of the stream. A final error comes from the log, and ends
// the session: the owner may be dead, and so never report it. A refusal of the credentials means
// that the successor has become the owner.
func (c *core) standbyBye(now time.Duration, err *wire.Error) {
	successor := c.standby.next
	c.lostStandby(now, err)
	switch {
	case err.Code.EndsSession():
		c.end(c.endErr(err))
	case err.Code.RefusesCredentials() && c.renewCredentials(now, err):
		c.startLookup(now, successor, 0, "")
	}
}

// standbyRedirect handles a redirect from the successor: the owner was lost,
// and a third node has replaced it. It is ignored during a move.
func (c *core) standbyRedirect(now time.Duration, r *route, d *wire.Redirect) {
	owner := d.GetOwner()
	c.book.learn(owner)
	c.lostStandby(now, wire.Errorf(wire.Code_NOT_OWNER, "%s redirected to the owner at %s", r.addr, nodeAddr(owner)))
	if d.GetEpoch() <= c.epoch || c.warm != nil {
		return
	}
	c.trustNewOwner(owner, d.GetEpoch())
	if !c.lookup.on {
		c.startLookup(now, owner, 0, "")
		return
	}
	h := &c.lookup
	if h.attempt != nil {
		if h.attempt.addr == nodeAddr(owner) && !h.attempt.relay {
			return // already being tried
		}
		c.act(action{kind: actDrop, route: h.attempt.id})
		h.attempt = nil
	}
	h.hint, h.via, h.nextAt = owner, r.addr, now
	c.stepLookup(now)
}

// chooseSuccessor returns the node to try first, or "": the successor, which
// also relays to the owner in case only this client has lost it. If a stream to
// the successor stands by, nothing else is sent to it: two attachments of one
// client would displace each other.
func (c *core) chooseSuccessor(now time.Duration) (addr string, relay bool, relayTo string) {
	s, h := &c.standby, &c.lookup
	addr = nodeAddr(s.next)
	switch {
	case addr == "" || c.book.suspected(addr, now) || s.route != nil && !s.standing:
		return "", false, ""
	case h.busy && !s.standing && (h.round < busyTries || now < c.goneAt+2*c.stormWindow(now)+stormBusy):
		return addr, false, "" // other nodes would only redirect to it
	case s.standing && h.round == 0:
		return addr, true, c.owner.GetId()
	case !s.standing && h.round == 0:
		return addr, false, ""
	}
	return "", false, ""
}
