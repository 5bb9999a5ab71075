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
func (c *core) scheduleLookup(now, wait time.Duration) {
	h := &c.lookup
	h.nextAt, h.callAt = now+wait, now+wait
	if !c.attached || c.callWaits() {
		return
	}
	idle := min((now-c.goneAt)/idlePart, idleMax)
	if c.ttl > 0 {
		idle = min(idle, c.ttl/ttlPart)
	}
	h.nextAt = max(h.nextAt, now+idle/2+c.cfg.jitter(idle/2+1))
}

// expediteLookup cancels the extra delay of an idle session, because a call has
// arrived.
func (c *core) expediteLookup(now time.Duration) {
	if h := &c.lookup; h.on && h.attempt == nil && 0 < h.callAt && h.callAt < h.nextAt {
		h.nextAt = h.callAt
		c.stepLookup(now)
	}
}

func (c *core) callWaits() bool {
	for _, list := range [][]*call{c.waitWrite, c.waitRead, c.order} {
		for _, p := range list {
			if !p.released {
				return true
			}
		}
	}
	return false
}
