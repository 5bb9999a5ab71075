package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The warm route is the client's stream to a move's target. Requests are sent
// on it while the owner is frozen.

// handlePivot handles the owner's announcement of a move, and opens the warm
// route. The owner continues to serve meanwhile.
func (m *sessionMachine) handlePivot(now time.Duration, r *route, p *wire.Pivot) {
	if r != m.serving || p.GetEpoch() < m.epoch {
		return
	}
	m.noteActivity(now)
	if m.warm != nil {
		if m.warm.migration == p.GetMigration() {
			return
		}
		m.dropWarm()
	}
	m.book.learn(p.GetTarget())
	relay := m.cfg.relay
	addr := nodeAddr(p.GetTarget())
	if relay {
		addr = r.addr
	}
	m.openWarm(&route{addr: addr, relay: relay, migration: p.GetMigration(), target: p.GetTarget(), token: p.GetToken(), epoch: p.GetEpoch()})
}

// openWarm opens a stream to a migration's target.
func (m *sessionMachine) openWarm(r *route) {
	m.nextRoute++
	r.id = m.nextRoute
	m.warm = r
	relayTo := ""
	if r.relay {
		relayTo = r.target.GetId()
	}
	a := m.attachReq(r.relay, relayTo)
	a.Token, a.Migration, a.Secret, a.Fresh = r.token, r.migration, nil, false
	m.act(action{kind: actDial, route: r.id, addr: r.addr, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: a}}})
}

// retryWarm reopens the warm route once if it broke before the target
// responded: a pooled connection may lead to a process that has since
// restarted.
func (m *sessionMachine) retryWarm() bool {
	w := m.warm
	if w.warmed || w.isRetry {
		return false
	}
	m.dropWarm()
	m.openWarm(&route{addr: w.addr, relay: w.relay, migration: w.migration, target: w.target, token: w.token, epoch: w.epoch, isRetry: true})
	return true
}

// handleWarmLost handles a failed warm route. Unless final is set, it retries through
// a relay: first through another node, because the owner may be shutting down,
// then through the owner, which is known to be reachable. suspect is set if the
// route's node did not respond.
func (m *sessionMachine) handleWarmLost(now time.Duration, final, suspect bool) {
	w := m.warm
	m.dropWarm()
	owner := ""
	if m.serving != nil {
		owner = m.serving.addr
	}
	if final || w.relay && (w.addr == owner || m.cfg.relay) {
		return
	}
	if suspect {
		m.book.suspect(w.addr, now+m.cfg.suspectFor)
	}
	via := owner
	if addr, ok := m.book.pick(now, nodeAddr(w.target), owner); ok && !w.relay {
		via = addr
	}
	if via == "" {
		return
	}
	m.openWarm(&route{addr: via, relay: true, migration: w.migration, target: w.target, token: w.token, epoch: w.epoch})
}

// dropWarm closes the warm route. Requests sent on it during a freeze were
// parked for that stream only, so they are resent on the next route.
func (m *sessionMachine) dropWarm() {
	if m.warm == nil {
		return
	}
	m.act(action{kind: actDrop, route: m.warm.id})
	m.warm = nil
	if m.frozen {
		m.resend()
	}
}

// handleFrozen handles the owner's freeze: from now on requests go to the target.
func (m *sessionMachine) handleFrozen(now time.Duration, r *route, f *wire.Frozen) {
	if r != m.serving {
		return
	}
	m.noteActivity(now)
	if m.warm != nil && m.warm.migration != f.GetMigration() {
		m.dropWarm()
	}
	if !m.frozen {
		m.frozen, m.frozenAt = true, now
	}
	m.due = minDue(m.due, now+m.ownerTimeout())
	m.resend()
	m.flush(now)
}

// resumeAfterAbort resends all requests to the owner after an aborted move.
func (m *sessionMachine) resumeAfterAbort(now time.Duration) {
	if !m.frozen {
		return
	}
	m.frozen, m.frozenAt = false, 0
	m.resend()
	m.flush(now)
	m.repeatPushAck(now)
	m.sendLeave()
}

// handleWarmBye handles a Bye on the warm route. A relay sends RETRY if its own
// connection led to a former process.
func (m *sessionMachine) handleWarmBye(now time.Duration, r *route, code wire.Code) {
	// After CONNECTION_FULL the next stream is on another connection.
	if (code == wire.Code_RETRY || code == wire.Code_CONNECTION_FULL) && m.retryWarm() {
		return
	}
	m.handleWarmLost(now, code != wire.Code_UNAVAILABLE, !r.relay)
}
