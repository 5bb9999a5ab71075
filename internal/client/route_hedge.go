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
func (m *sessionMachine) planHedge(now time.Duration, r *route) {
	owner := nodeAddr(m.lookup.hint)
	r.anyNode = owner == "" || m.cfg.relay
	if m.cfg.hedgeDelay == nil || m.stormWindow(now) > 0 {
		return
	}
	if r.anyNode {
		if addr := m.book.nextHello(now, r.addr); addr != "" {
			m.act(action{kind: actHello, addr: addr})
		}
	} else if r.relay || !m.book.isSilent(r.addr) {
		return
	}
	if d := m.cfg.hedgeDelay(r.addr); d > 0 {
		r.hedgeAt = now + d
		m.due = minDue(m.due, r.hedgeAt)
	}
}

// tickHedge ends an attempt whose connection takes too long, if there is an
// alternative. It returns when it is next due.
func (m *sessionMachine) tickHedge(now time.Duration) (due time.Duration) {
	r := m.lookup.attempt
	switch {
	case r == nil || r.opened || r.hedgeAt == 0:
		return 0
	case r.hedgeAt > now:
		return r.hedgeAt
	}
	r.hedgeAt = 0
	err := wire.Errorf(wire.Code_UNAVAILABLE, "%s did not answer at once", r.addr)
	if !r.anyNode {
		m.failUnanswered(now, err)
		return 0
	}
	others := m.book.others(r.addr, m.cfg.relay)
	if len(others) == 0 {
		return 0
	}
	other := others[0]
	if i := slices.IndexFunc(others, func(addr string) bool { return m.cfg.hedgeDelay(addr) == 0 }); i >= 0 {
		other = others[i] // the client is connected to it
	}
	m.book.suspect(r.addr, now) // so that other sessions avoid it until it responds
	l := &m.lookup
	l.attempt, l.instead, l.lastErr = nil, other, err
	m.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr, Relay: r.relay, Err: err}})
	m.act(action{kind: actDrop, route: r.id})
	m.stepLookup(now)
	return 0
}
