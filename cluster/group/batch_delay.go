package group

import (
	"slices"
	"time"
)

const (
	// batchDelayInterval is the time from the end of one entry to the start of the next while the delay is on, and so the most
	// that the delay adds to the wait of a write. Counted from the entry's start, it would do nothing on a slow disk.
	batchDelayInterval = 2 * time.Millisecond
	// The batch delay is on while batchDelaySessionsMin different sessions write within batchDelayWindow.
	batchDelaySessionsMin = 12
	batchDelayWindow      = 100 * time.Millisecond
	// batchDelayCommandsMax is the number of commands that are worth an entry at once. It is less than batchDelaySessionsMin, so
	// that sessions that write without a pause fill an entry instead of waiting for the timer.
	batchDelayCommandsMax = 8
	// A wait is futile unless another write arrives at least batchDelayGapMin after the first. After batchDelayFutileMax such waits
	// in a row, the batch delay is off for batchDelayRest.
	batchDelayGapMin    = batchDelayInterval / 4
	batchDelayFutileMax = 8
	batchDelayRest      = 250 * time.Millisecond
)

// batchDelay decides how long the leader lets writes wait for other writes. An entry costs the nodes about as much processor
// time as eight commands, whatever it holds, and under a moderate load nearly every write would get its own.
//
// Waiting pays only if writes arrive independently of each other. Callers who wait for their replies send nothing
// meanwhile, and would only be slowed. So there is no delay for a few sessions. A few callers may also go through many
// sessions; their waits are futile, and the delay is then off for a while.
//
// A batchDelay has no timer and no lock; the proposer has both. All times are on the proposer's clock.
type batchDelay struct {
	// sessions are the first batchDelaySessionsMin sessions that have written in the window that ends at windowEnd.
	sessions  []string
	windowEnd time.Duration
	// The batch delay is on from restEnd until busyEnd.
	restEnd, busyEnd time.Duration
	// next is the earliest time of the next entry while the delay is on.
	next time.Duration
	// waited is true if the next entry has had to wait.
	waited bool
	// futile counts the futile waits in a row.
	futile int
}

// newBatchDelay returns a batchDelay that is off.
func newBatchDelay(now time.Duration) batchDelay {
	return batchDelay{windowEnd: now, restEnd: now, busyEnd: now, next: now}
}

// noteWrite records that a write of a session has arrived.
func (b *batchDelay) noteWrite(session string, now time.Duration) {
	if now >= b.windowEnd {
		b.sessions = b.sessions[:0]
		b.windowEnd = now + batchDelayWindow
	}
	if len(b.sessions) == batchDelaySessionsMin || slices.Contains(b.sessions, session) {
		return
	}
	b.sessions = append(b.sessions, session)
	if len(b.sessions) == batchDelaySessionsMin {
		b.busyEnd = b.windowEnd + batchDelayWindow
	}
}

// delayEntry returns how long the next entry must still wait, or 0.
func (b *batchDelay) delayEntry(now time.Duration) time.Duration {
	if now < b.restEnd || now >= b.busyEnd || now >= b.next {
		return 0
	}
	b.waited = true
	return b.next - now
}

// noteEntry records that an entry starts. gap is the time between the arrivals of its first and its last command.
func (b *batchDelay) noteEntry(gap, now time.Duration) {
	if !b.waited {
		return
	}
	b.waited = false
	b.futile++
	if gap >= batchDelayGapMin {
		b.futile = 0
	}
	if b.futile == batchDelayFutileMax {
		b.futile = 0
		b.restEnd = now + batchDelayRest
	}
}

// noteEntryEnd records that an entry has been committed, or has failed.
func (b *batchDelay) noteEntryEnd(now time.Duration) {
	b.next = now + batchDelayInterval
}
