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
	m.lastActivity = now
	if m.warm != nil && m.warm.move.GetMigration() == p.GetMigration() {
		return
	}
	m.dropWarm()
	m.book.learn(p.GetTarget())
	addr, relay := nodeAddr(p.GetTarget()), m.relaysOnly(now)
	if relay {
		addr = r.addr
	}
	m.openWarm(addr, relay, p)
}

// openWarm opens a stream through addr to the target of the move p.
func (m *sessionMachine) openWarm(addr string, relay bool, p *wire.Pivot) {
	m.warm = m.newRoute(addr, relay)
	m.warm.move = p
	a := m.attachReq(relay, "")
	if relay {
		a.RelayTo = p.GetTarget().GetId()
	}
	a.Token, a.Migration, a.Secret, a.Fresh = p.GetToken(), p.GetMigration(), nil, false
	m.out.attach(m.warm, a, 0)
}

// retryWarm reopens the warm route once if it broke before the target
// responded: a pooled connection may lead to a process that has since
// restarted.
func (m *sessionMachine) retryWarm() bool {
	w := m.warm
	if w.accepted || w.isRetry {
		return false
	}
	m.dropWarm()
	m.openWarm(w.addr, w.relay, w.move)
	m.warm.isRetry = true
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
	if final || w.relay && (w.addr == owner || m.relaysOnly(now)) {
		return
	}
	if suspect {
		m.suspect(now, w.addr)
	}
	via := owner
	if addr, ok := m.book.pick(new(int), now, nodeAddr(w.move.GetTarget()), owner); ok && !w.relay {
		via = addr
	}
	if via != "" {
		m.openWarm(via, true, w.move)
	}
}

// dropWarm closes the warm route. Requests sent on it during a freeze were
// parked for that stream only, so they are resent on the next route.
func (m *sessionMachine) dropWarm() {
	if m.warm == nil {
		return
	}
	m.out.drop(m.warm)
	m.warm = nil
	if m.state.frozen() {
		m.calls.resend()
	}
}

// handleFrozen handles the owner's freeze: from now on requests go to the target.
func (m *sessionMachine) handleFrozen(now time.Duration, r *route, f *wire.Frozen) {
	if r != m.serving {
		return
	}
	m.lastActivity = now
	if m.warm != nil && m.warm.move.GetMigration() != f.GetMigration() {
		m.dropWarm()
	}
	if m.state.apply(eventFrozen) {
		m.frozenAt = now
	}
	m.out.wakeAt(now + m.ownerTimeout())
	m.calls.resend()
	m.flush(now)
}

// resumeAfterAbort resends all requests to the owner after an aborted move.
func (m *sessionMachine) resumeAfterAbort(now time.Duration) {
	if !m.state.apply(eventUnfrozen) {
		return
	}
	m.calls.resend()
	m.flush(now)
	m.pushes.repeatAck(now)
	m.flushSignals(now)
	m.resumeStreams(now)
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
