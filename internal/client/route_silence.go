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
	// slowSilences is the length of an attempt's extension, in response timeouts.
	// In a storm it is also the minimum first timeout.
	slowSilences = 4
	// rttsSilence is the minimum timeout, in recent round trips.
	rttsSilence = 4
)

// silenceLimit is how long the serving route may be silent.
func (c *core) silenceLimit() time.Duration {
	return max(c.cfg.silence<<c.quiet, rttsSilence*c.rtt(c.serving))
}

// firstCheckDelay returns how soon after a request the serving route is first
// checked for silence. It runs for each request, so it does not read the
// round-trip time.
func (c *core) firstCheckDelay() time.Duration {
	limit := c.cfg.silence << c.quiet
	switch {
	case c.cfg.gotPackets != nil:
		return limit / probePart
	case c.standby.next != nil && c.standby.route == nil:
		return limit / 2
	}
	return limit
}

// attemptTimeout returns how long an attempt waits for a response.
func (c *core) attemptTimeout(now time.Duration, r *route) time.Duration {
	limit := c.cfg.silence << min(c.lookup.round, silenceDoublingsMax)
	if c.stormWindow(now) > 0 {
		limit = max(limit, slowSilences*c.cfg.silence)
	}
	return max(limit, rttsSilence*c.rtt(r))
}

// rtt is a route's round trip, 0 where it is not known.
func (c *core) rtt(r *route) time.Duration {
	if c.cfg.rtt == nil || r == nil {
		return 0
	}
	return c.cfg.rtt(r.id)
}

func (c *core) noteActivity(now time.Duration) { c.lastActivity = now }

// quietSince returns since when the serving route has owed a response and sent
// nothing: since the oldest request in flight, the freeze or the last frame.
func (c *core) quietSince() (since time.Duration, ok bool) {
	if c.serving == nil || c.lookup.on {
		return 0, false
	}
	since, ok = c.waitingSince()
	return max(since, c.lastActivity), ok
}

func (c *core) waitingSince() (since time.Duration, ok bool) {
	if c.frozen {
		return c.frozenAt, true
	}
	for _, p := range c.order {
		if !p.settled && p.route == c.serving.id && p.retryAt == 0 && (!ok || p.sentAt < since) {
			since, ok = p.sentAt, true
		}
	}
	return since, ok
}

// waitingLong reports whether the serving route has owed a response, and sent
// nothing, for silenceLimit.
func (c *core) waitingLong(now time.Duration) bool {
	since, ok := c.waitingSince()
	return ok && max(since, c.lastActivity)+c.silenceLimit() <= now
}

// tickSilence starts a lookup if the serving route has timed out. It returns
// when it is next due.
func (c *core) tickSilence(now time.Duration) (due time.Duration) {
	since, ok := c.quietSince()
	if !ok {
		return 0
	}
	due = c.tickProbe(now, since)
	if at := max(since+c.silenceLimit(), c.probeDeadline(since)); at > now {
		return minDue(due, at)
	}
	slow := c.isSlow(since) && c.quiet < slowMax
	c.quiet = min(c.quiet+1, silenceDoublingsMax)
	c.lastActivity = now
	if slow {
		return now + c.silenceLimit()/probePart
	}
	avoid := c.serving.addr
	if c.serving.relay {
		avoid = "" // the silent node is the owner behind the relay
	}
	wait := max(0, c.slot()-c.cfg.silence/2) // this client's slot in the reconnect window
	if c.standby.route != nil {
		wait = 0 // the slot has passed
	}
	c.startLookup(now, nil, wait, avoid)
	return 0
}

// canProbe reports whether packets on the serving route show that the awaited
// node is alive. They do not through a relay, or during a freeze, when the
// target must respond.
func (c *core) canProbe() bool { return c.cfg.gotPackets != nil && !c.serving.relay && !c.frozen }

// tickProbe probes the serving route, once per period of silence.
func (c *core) tickProbe(now, since time.Duration) (due time.Duration) {
	if !c.canProbe() || c.probedAt > since {
		return 0
	}
	if at := since + c.silenceLimit()/probePart; at > now {
		return at
	}
	c.probedAt = now
	c.act(action{kind: actProbe, route: c.serving.id})
	c.sendAck()
	return 0
}

// probeDeadline returns when the probe's result may be used; 0: at any time.
func (c *core) probeDeadline(since time.Duration) time.Duration {
	if !c.canProbe() || c.probedAt <= since {
		return 0
	}
	return c.probedAt + c.silenceLimit()/probePart
}

// isSlow reports whether the probe has shown that the silent node on the
// serving route is alive.
func (c *core) isSlow(since time.Duration) bool {
	return c.canProbe() && c.probedAt > since && c.cfg.gotPackets(c.serving.id)
}

// tickAttempt ends an attempt that has timed out, unless its node is alive. It
// returns when it is next due.
func (c *core) tickAttempt(now time.Duration) (due time.Duration) {
	r := c.lookup.attempt
	switch {
	case r == nil || r.deadline == 0:
		return 0
	case r.deadline > now:
		return r.deadline
	case r.extensions < slowMax && (now-r.deadline > c.cfg.silence/probePart || !r.relay && c.cfg.gotPackets != nil && c.cfg.gotPackets(r.id)):
		r.extensions++
		r.deadline = now + slowSilences*c.cfg.silence
		c.act(action{kind: actProbe, route: r.id})
		return r.deadline
	}
	r.silent = true
	c.failUnanswered(now, wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer in time", r.addr))
	return 0
}

// keepSlowOwner ends the lookup, and reports true, if it has found that the
// owner is the live node on the serving route: its handlers are just slow.
// Attaching again would restart queries, so a query that takes longer than the
// timeout would never complete. Writes never run twice, so with a pending write
// the client does attach again, in case the owner has lost it.
func (c *core) keepSlowOwner(now time.Duration, owner *wire.NodeInfo, epoch uint64) bool {
	r := c.serving
	if r == nil || nodeAddr(owner) != r.addr || epoch != c.epoch || !c.canProbe() || !c.cfg.gotPackets(r.id) {
		return false
	}
	for _, p := range c.order {
		if !p.readOnly && !p.settled {
			return false
		}
	}
	c.act(action{kind: actDrop, route: c.lookup.attempt.id})
	c.lookup, c.goneAt, c.lastActivity = lookup{}, 0, now
	c.planStandby(now, standbyWithin)
	c.due = minDue(c.due, now+c.silenceLimit()/probePart)
	return true
}
