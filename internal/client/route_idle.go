package client

import "time"

// A session may be out of reach for hours: a phone is in a tunnel, or a cluster
// has no majority. While no call is pending, its client retries less and less
// often. That spares the phone's battery, and the nodes that are left.
const (
	// An idle session waits 1/idlePart of its time without an owner between two
	// attempts, and at most idleMax.
	idlePart = 16
	idleMax  = 5 * time.Second
	// It also waits at most 1/ttlPart of its TTL.
	ttlPart = 8
)

// scheduleLookup schedules the next attempt after wait, or later if no call is
// pending.
func (m *sessionMachine) scheduleLookup(now, wait time.Duration) {
	l := &m.lookup
	l.nextAt, l.callAt = now+wait, now+wait
	if !m.wasAttached || m.callWaits() {
		return
	}
	idle := min((now-m.goneAt)/idlePart, idleMax)
	if m.ttl > 0 {
		idle = min(idle, m.ttl/ttlPart)
	}
	l.nextAt = max(l.nextAt, now+idle/2+m.cfg.jitter(idle/2+1))
}

// expediteLookup cancels the extra delay of an idle session, because a call has
// arrived.
func (m *sessionMachine) expediteLookup(now time.Duration) {
	if l := &m.lookup; l.on && l.attempt == nil && 0 < l.callAt && l.callAt < l.nextAt {
		l.nextAt = l.callAt
		m.stepLookup(now)
	}
}

func (m *sessionMachine) callWaits() bool {
	for _, list := range [][]*call{m.waitWrite, m.waitRead, m.order} {
		for _, p := range list {
			if !p.released {
				return true
			}
		}
	}
	return false
}
