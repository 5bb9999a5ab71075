package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The warm route is the client's stream to a move's target. Requests are sent
// on it while the owner is frozen.

// gotPivot handles the owner's announcement of a move, and opens the warm
// route. The owner continues to serve meanwhile.
func (c *core) gotPivot(now time.Duration, r *route, p *wire.Pivot) {
	if r != c.serving || p.GetEpoch() < c.epoch {
		return
	}
	c.noteActivity(now)
	if c.warm != nil {
		if c.warm.migration == p.GetMigration() {
			return
		}
		c.dropWarm()
	}
	c.book.learn(p.GetTarget())
	relay := c.cfg.relay
	addr := nodeAddr(p.GetTarget())
	if relay {
		addr = r.addr
	}
	c.openWarm(&route{addr: addr, relay: relay, migration: p.GetMigration(), target: p.GetTarget(), token: p.GetToken(), epoch: p.GetEpoch()})
}

// openWarm opens a stream to a migration's target.
func (c *core) openWarm(r *route) {
	c.nextRoute++
	r.id = c.nextRoute
	c.warm = r
	relayTo := ""
	if r.relay {
		relayTo = r.target.GetId()
	}
	a := c.attachReq(r.relay, relayTo)
	a.Token, a.Migration, a.Secret, a.Fresh = r.token, r.migration, nil, false
	c.act(action{kind: actDial, route: r.id, addr: r.addr, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: a}}})
}

// retryWarm reopens the warm route once if it broke before the target
// responded: a pooled connection may lead to a process that has since
// restarted.
func (c *core) retryWarm() bool {
	w := c.warm
	if w.warmed || w.again {
		return false
	}
	c.dropWarm()
	c.openWarm(&route{addr: w.addr, relay: w.relay, migration: w.migration, target: w.target, token: w.token, epoch: w.epoch, again: true})
	return true
}

// lostWarm handles a failed warm route. Unless final is set, it retries through
// a relay: first through another node, because the owner may be shutting down,
// then through the owner, which is known to be reachable. suspect is set if the
// route's node did not respond.
func (c *core) lostWarm(now time.Duration, final, suspect bool) {
	w := c.warm
	c.dropWarm()
	owner := ""
	if c.serving != nil {
		owner = c.serving.addr
	}
	if final || w.relay && (w.addr == owner || c.cfg.relay) {
		return
	}
	if suspect {
		c.book.suspect(w.addr, now+c.cfg.suspect)
	}
	via := owner
	if addr, ok := c.book.pick(now, nodeAddr(w.target), owner); ok && !w.relay {
		via = addr
	}
	if via == "" {
		return
	}
	c.openWarm(&route{addr: via, relay: true, migration: w.migration, target: w.target, token: w.token, epoch: w.epoch})
}

// dropWarm closes the warm route. Requests sent on it during a freeze were
// parked for that stream only, so they are resent on the next route.
func (c *core) dropWarm() {
	if c.warm == nil {
		return
	}
	c.act(action{kind: actDrop, route: c.warm.id})
	c.warm = nil
	if c.frozen {
		c.resend()
	}
}

// gotFrozen handles the owner's freeze: from now on requests go to the target.
func (c *core) gotFrozen(now time.Duration, r *route, f *wire.Frozen) {
	if r != c.serving {
		return
	}
	c.noteActivity(now)
	if c.warm != nil && c.warm.migration != f.GetMigration() {
		c.dropWarm()
	}
	if !c.frozen {
		c.frozen, c.frozenAt = true, now
	}
	c.due = minDue(c.due, now+c.silenceLimit())
	c.resend()
	c.flush(now)
}

// thaw resends all requests to the owner after an aborted move.
func (c *core) thaw(now time.Duration) {
	if !c.frozen {
		return
	}
	c.frozen, c.frozenAt = false, 0
	c.resend()
	c.flush(now)
	c.repeatPushAck(now)
	c.sendLeave()
}

// byeWarm handles a Bye on the warm route. A relay sends RETRY if its own
// connection led to a former process.
func (c *core) byeWarm(now time.Duration, r *route, code wire.Code) {
	// After CONNECTION_FULL the next stream is on another connection.
	if (code == wire.Code_RETRY || code == wire.Code_CONNECTION_FULL) && c.retryWarm() {
		return
	}
	c.lostWarm(now, code != wire.Code_UNAVAILABLE, !r.relay)
}
