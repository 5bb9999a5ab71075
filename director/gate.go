package director

import (
	"time"

	"github.com/baton-cluster/baton/migrate"
)

// slowTransfer is the time after which a transfer gives up its slot. By then it is
// waiting for something other than the CPU, such as a handler.
const slowTransfer = 100 * time.Millisecond

// transferGate bounds the number of concurrent transfers (SendSession calls), during which a
// session is frozen. If many run at once they share the CPU, and every session is
// paused until all have finished. With few at a time, each is paused only for its own
// transfer. Only the loop accesses the gate.
type transferGate struct {
	running map[*move]time.Duration // start times of the running transfers
	queue   []queuedTransfer
}

type queuedTransfer struct {
	m  *move
	a  migrate.Action
	at time.Duration
}

// queueTransfer makes the SendSession call of a move as soon as a slot is free.
func (r *run) queueTransfer(m *move, a migrate.Action) {
	r.gate.queue = append(r.gate.queue, queuedTransfer{m, a, r.cfg.Clock.Now()})
	r.startTransfers()
}

// startTransfers starts queued transfers while there are free slots.
func (r *run) startTransfers() {
	g := &r.gate
	for len(g.queue) > 0 && g.hasCapacityFor(g.queue[0].m, r.cfg.TransfersMax) {
		q := g.queue[0]
		g.queue = g.queue[1:]
		if _, ok := r.moves[q.m]; !ok {
			continue // it ended while it waited
		}
		now := r.cfg.Clock.Now()
		g.running[q.m] = now
		q.a.Within -= now - q.at
		r.callWorkerAsync(q.m, q.a)
	}
}

// hasCapacityFor reports whether the transfer of m keeps the frozen sessions within most. A larger batch is frozen on its own.
func (g *transferGate) hasCapacityFor(m *move, most int) bool {
	frozen := m.sessionCount()
	for other := range g.running {
		frozen += other.sessionCount()
	}
	return frozen <= most || len(g.running) == 0
}

// releaseTransfer frees the slot of a move's transfer.
func (r *run) releaseTransfer(m *move) {
	delete(r.gate.running, m)
	r.startTransfers()
}

// releaseSlowTransfers frees the slots of transfers that have run for slowTransfer, and
// returns when to check again.
func (r *run) releaseSlowTransfers(now time.Duration) (next time.Duration) {
	g := &r.gate
	next = now + slowTransfer
	for m, since := range g.running {
		if due := since + slowTransfer; due <= now {
			delete(g.running, m)
		} else {
			next = min(next, due)
		}
	}
	r.startTransfers()
	return next
}
