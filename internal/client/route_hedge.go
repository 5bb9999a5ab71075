package client

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// A dead node does not refuse a dial, so the dial can only time out. An attempt
// that could use another node therefore does so after a few round trips; this
// is called hedging. The dial continues in the background, and the next session
// knows whether the node responds.

const (
	// An attempt waits for a connection for hedgeRTTs round trips, and at least
	// hedgeMin. A handshake takes one round trip, plus processing.
	hedgeMin  = 100 * time.Millisecond
	hedgeRTTs = 4
)

// planHedge sets how long the new attempt r waits for a connection. An attempt
// at the owner waits for the whole dial, unless that node was unresponsive
// before.
func (c *core) planHedge(now time.Duration, r *route) {
	owner := nodeAddr(c.lookup.hint)
	r.anyNode = owner == "" || c.cfg.relay
	if c.cfg.hedgeDelay == nil || c.stormWindow(now) > 0 {
		return
	}
	if r.anyNode {
		if addr := c.book.nextToGreet(now, r.addr); addr != "" {
			c.act(action{kind: actGreet, addr: addr})
		}
	} else if r.relay || !c.book.isSilent(r.addr) {
		return
	}
	if d := c.cfg.hedgeDelay(r.addr); d > 0 {
		r.hedgeAt = now + d
		c.due = minDue(c.due, r.hedgeAt)
	}
}

// tickHedge ends an attempt whose connection takes too long, if there is an
// alternative. It returns when it is next due.
func (c *core) tickHedge(now time.Duration) (due time.Duration) {
	r := c.lookup.attempt
	switch {
	case r == nil || r.opened || r.hedgeAt == 0:
		return 0
	case r.hedgeAt > now:
		return r.hedgeAt
	}
	r.hedgeAt = 0
	err := wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer at once", r.addr)
	if !r.anyNode {
		c.failUnanswered(now, err)
		return 0
	}
	others := c.book.others(r.addr, c.cfg.relay)
	if len(others) == 0 {
		return 0
	}
	other := others[0]
	if i := slices.IndexFunc(others, func(addr string) bool { return c.cfg.hedgeDelay(addr) == 0 }); i >= 0 {
		other = others[i] // the client is connected to it
	}
	c.book.suspect(r.addr, now) // so that other sessions avoid it until it responds
	h := &c.lookup
	h.attempt, h.instead, h.lastErr = nil, other, err
	c.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr, Relay: r.relay, Err: err}})
	c.act(action{kind: actDrop, route: r.id})
	c.stepLookup(now)
	return 0
}
