package connlimit

import "time"

// slotTimeout is the time after which a slot that was not released is free again.
const slotTimeout = time.Second

// HandshakeSlots is a semaphore with expiring slots, for the handshakes that
// wait for a processor. It does no IO and reads no clock.
type HandshakeSlots struct {
	Max  int
	held []time.Duration // when each slot was acquired, oldest first; 0: released out of order
	base uint64          // the number of held[0]
	busy int             // number of unreleased slots in held
	Peak int             // highest value of busy so far
}

// Acquire returns a slot's number, or false if no slot is free.
func (p *HandshakeSlots) Acquire(now time.Duration) (slot uint64, ok bool) {
	for len(p.held) > 0 && (p.held[0] == 0 || now-p.held[0] >= slotTimeout) {
		if p.held[0] != 0 {
			p.busy--
		}
		p.held, p.base = p.held[1:], p.base+1
	}
	if p.busy >= p.Max {
		return 0, false
	}
	p.held = append(p.held, max(now, 1))
	p.busy++
	p.Peak = max(p.Peak, p.busy)
	return p.base + uint64(len(p.held)) - 1, true
}

// Free returns the number of slots that were free after the last call of Acquire or Release.
func (p *HandshakeSlots) Free() int { return p.Max - p.busy }

// Release frees a slot. It does nothing if the slot was released or has
// expired.
func (p *HandshakeSlots) Release(slot uint64) {
	if slot >= p.base && p.held[slot-p.base] != 0 {
		p.held[slot-p.base] = 0
		p.busy--
	}
}
