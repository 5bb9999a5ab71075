package rpcnet

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// standbyWithin spreads the streams to a new successor over time: it is new
	// for all sessions of a node, and no request waits for them.
	standbyWithin = 500 * time.Millisecond
	// standbyAgainMin and standbyAgainMax bound the wait before a stream that the
	// successor did not take, or lost, is made again.
	standbyAgainMin = 500 * time.Millisecond
	standbyAgainMax = 30 * time.Second
	// stormSilences is how many silences a storm is given after it has spread.
	stormSilences = 4
	// busyTries is how often a successor that refuses clients is asked before
	// another node is. In a reconnect storm refusals are frequent, and continue
	// for stormBusy and twice as long as the return was to be spread.
	busyTries = 6
	stormBusy = 20 * time.Second
	// spreadMax bounds what a node may ask for.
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
	spread   time.Duration  // over how long the owner's clients are to come there
	storm    time.Duration  // over how long the storm comes that this client is one of
	stormEnd time.Duration  // when it is over
	route    *route
	standing bool          // its node has taken us in
	late     bool          // it was made because of a silence, and goes with it
	at       time.Duration // when to make it, 0: it is there, or not wanted
	fails    int
}

// slot is this client's place among all that lose the owner together.
func (c *core) slot() time.Duration {
	return time.Duration(c.cfg.slot * float64(c.stand.spread))
}

// slotUnlessStanding is slot, or nothing for who has a connection already.
func (c *core) slotUnlessStanding() time.Duration {
	if c.stand.route != nil && c.stand.standing {
		return 0
	}
	return c.slot()
}

// inStorm returns over how long this client's return is spread in a reconnect
// storm, or would be if it lost its owner now; 0: there is none. The storm does
// not end with the first successor, which has few clients yet: a client that
// loses the connection to the successor meets the same nodes as the others.
func (c *core) inStorm(now time.Duration) time.Duration {
	if s := &c.stand; now < s.stormEnd {
		return max(s.spread, s.storm)
	}
	return c.stand.spread
}

// joinStorm notes that the owner was lost, with all its clients.
func (c *core) joinStorm(now time.Duration) {
	if s := &c.stand; s.spread > 0 {
		s.storm = c.inStorm(now)
		s.stormEnd = now + 2*s.storm + stormBusy
	}
}

// crowded reports whether no other node may be asked at present: many clients
// have lost the owner together, and this one is on its way to the successor. A
// connection to a third node would double the load.
func (c *core) crowded(now time.Duration) bool {
	s := &c.stand
	spread := c.inStorm(now)
	return spread > 0 && s.route != nil && (!s.standing || c.lookup.round > 0) &&
		now < c.goneAt+spread+stormSilences*c.cfg.silence
}

// foretold takes what the owner says of its end.
func (c *core) foretold(now time.Duration, next *wire.NodeInfo, spreadUS uint64) {
	s := &c.stand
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

// planStandby has the stream made within a while, if it is wanted and not there.
func (c *core) planStandby(now, within time.Duration) {
	s := &c.stand
	if !c.cfg.standby || s.next == nil || s.route != nil {
		s.at = 0
		return
	}
	s.at = now + 1 + c.cfg.jitter(within)
	c.due = minDue(c.due, s.at)
}

// tickStandby makes the stream when its time has come, and returns when that is.
func (c *core) tickStandby(now time.Duration) (due time.Duration) {
	s := &c.stand
	if r := s.route; r != nil && !s.standing && r.deadline > 0 {
		if r.deadline > now {
			return r.deadline
		}
		c.lostStandby(now, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	}
	if s.route == nil && s.at == 0 && s.next != nil && s.fails == 0 && c.serving != nil && !c.lookup.on {
		if since, ok := c.waitingSince(); ok {
			since = max(since, c.lastHeard)
			c.tickListen(now, since)
			if at := max(since+c.silenceLimit()/2+c.slot(), c.heardBy(since)); at > now {
				return at
			}
			if c.slow(since) {
				return 0
			}
			s.late = true
			c.joinStorm(now)
			c.goStandby(now)
			return 0
		}
	}
	if s.at > 0 && s.at <= now {
		c.goStandby(now)
	}
	return s.at
}

// goStandby opens the stream.
func (c *core) goStandby(now time.Duration) {
	s := &c.stand
	s.at, s.standing = 0, false
	s.route = c.newRoute(nodeAddr(s.next), false)
	a := c.attachReq(false, "")
	a.Standby = true
	c.act(action{kind: actDial, route: s.route.id, addr: s.route.addr, storm: c.inStorm(now), frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: a}}})
}

func (c *core) dropStandby() {
	s := &c.stand
	if s.route != nil {
		c.act(action{kind: actDrop, route: s.route.id})
	}
	s.route, s.standing, s.late = nil, false, false
}

// answered ends a stream that was made because of a silence: it was none.
func (c *core) answered() {
	s := &c.stand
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

// stands makes an attempt at the successor, which has found an owner in office,
// the stream that waits there. The owner is tried, unless it is the one that does
// not answer.
func (c *core) stands(now time.Duration, r *route, f *wire.Standing) {
	s, h := &c.stand, &c.lookup
	c.book.trust(r.addr)
	c.book.learn(f.GetOwner())
	if c.staysWithSlow(now, f.GetOwner(), f.GetEpoch()) {
		return
	}
	c.dropStandby() // one that was dialled beside the attempt
	s.route, s.standing, s.late, s.at, s.fails = r, true, !c.cfg.standby, 0, 0
	h.attempt = nil
	c.trustAnew(f.GetOwner(), f.GetEpoch())
	addr := nodeAddr(f.GetOwner())
	speaks := addr == r.addr && f.GetEpoch() > c.epoch // it is the owner now, and is taking us in
	if speaks || addr == "" || addr == h.avoid || f.GetEpoch() < c.epoch || c.book.suspected(addr, now) {
		c.waitStanding(now)
		return
	}
	h.hops++
	h.hint, h.via = f.GetOwner(), r.addr
	c.stepLookup(now)
}

// waitStanding has the lookup wait for the successor's word, and go on after a while.
func (c *core) waitStanding(now time.Duration) {
	h := &c.lookup
	h.hint, h.hops = nil, 0
	h.round++
	c.lookAgain(now, c.backoff(h.round, c.cfg.silence/2, c.cfg.silence))
	c.stepLookup(now)
}

// lostStandby is for a stream that broke, or was not taken.
func (c *core) lostStandby(now time.Duration, err error) {
	s := &c.stand
	c.act(action{kind: actAttempt, attempt: Attempt{Addr: s.route.addr, Err: err}})
	c.dropStandby()
	s.fails++
	s.at = 0
	if c.cfg.standby && s.next != nil {
		s.at = now + max(c.backoff(s.fails, standbyAgainMin, standbyAgainMax), c.cfg.jitter(s.spread+1))
		c.due = minDue(c.due, s.at)
	}
}

// standbyFrame takes a frame from the successor.
func (c *core) standbyFrame(now time.Duration, r *route, f *wire.ServerFrame) {
	s := &c.stand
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
	successor := c.stand.next
	c.lostStandby(now, err)
	switch {
	case err.Code.EndsSession():
		c.end(c.endErr(err))
	case err.Code.RefusesCredentials() && c.renewCredentials(now, err):
		c.startLookup(now, successor, 0, "")
	}
}

// standbyRedirect: the owner was lost, and another than the successor took its
// place. While a move is under way the client knows better.
func (c *core) standbyRedirect(now time.Duration, r *route, d *wire.Redirect) {
	owner := d.GetOwner()
	c.book.learn(owner)
	c.lostStandby(now, wire.Errorf(wire.Code_NOT_OWNER, "%s says that %s owns the session", r.addr, nodeAddr(owner)))
	if d.GetEpoch() <= c.epoch || c.warm != nil {
		return
	}
	c.trustAnew(owner, d.GetEpoch())
	if !c.lookup.on {
		c.startLookup(now, owner, 0, "")
		return
	}
	h := &c.lookup
	if h.attempt != nil {
		if h.attempt.addr == nodeAddr(owner) && !h.attempt.relay {
			return // it is being asked
		}
		c.act(action{kind: actDrop, route: h.attempt.id})
		h.attempt = nil
	}
	h.hint, h.via, h.nextAt = owner, r.addr, now
	c.stepLookup(now)
}

// chooseSuccessor returns the node to ask first, or "": the successor, which
// also relays to the owner in case only this client has lost it. If a stream to
// the successor stands by, nothing else is sent to it: two attachments of one
// client would displace each other.
func (c *core) chooseSuccessor(now time.Duration) (addr string, relay bool, relayTo string) {
	s, h := &c.stand, &c.lookup
	addr = nodeAddr(s.next)
	switch {
	case addr == "" || c.book.suspected(addr, now) || s.route != nil && !s.standing:
		return "", false, ""
	case h.busy && !s.standing && (h.round < busyTries || now < c.goneAt+2*c.inStorm(now)+stormBusy):
		return addr, false, "" // it takes the session, so other nodes would send us there
	case s.standing && h.round == 0:
		return addr, true, c.owner.GetId()
	case !s.standing && h.round == 0:
		return addr, false, ""
	}
	return "", false, ""
}
