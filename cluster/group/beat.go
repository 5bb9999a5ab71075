package group

import (
	"slices"
	"time"
)

const (
	// beatInterval is the time from the end of one entry to the start of the next while the beat is on, and so the most
	// that the beat adds to the wait of a write. Counted from the entry's start, it would do nothing on a slow disk.
	beatInterval = 2 * time.Millisecond
	// The beat is on while beatSessionsMin different sessions write within beatWindow.
	beatSessionsMin = 12
	beatWindow      = 100 * time.Millisecond
	// beatCommandsMax is the number of commands that are worth an entry at once. It is less than beatSessionsMin, so
	// that sessions that write without a pause fill an entry instead of waiting for the timer.
	beatCommandsMax = 8
	// A wait is futile unless another write arrives at least beatGapMin after the first. After beatFutileMax such waits
	// in a row, the beat is off for beatRest.
	beatGapMin    = beatInterval / 4
	beatFutileMax = 8
	beatRest      = 250 * time.Millisecond
)

// beat decides how long the leader lets writes wait for other writes. An entry costs the nodes about as much processor
// time as eight commands, whatever it holds, and under a moderate load nearly every write would get its own.
//
// Waiting pays only if writes arrive independently of each other. Callers who wait for their replies send nothing
// meanwhile, and would only be slowed. So there is no beat for a few sessions. A few callers may also go through many
// sessions; their waits are futile, and the beat then rests.
//
// A beat has no timer and no lock; the proposer has both. All times are on the proposer's clock.
type beat struct {
	// sessions are the first beatSessionsMin sessions that have written in the window that ends at windowEnd.
	sessions  []string
	windowEnd time.Duration
	// The beat is on from restEnd until busyEnd.
	restEnd, busyEnd time.Duration
	// next is the earliest time of the next entry while the beat is on.
	next time.Duration
	// waited is true if the next entry has had to wait.
	waited bool
	// futile counts the futile waits in a row.
	futile int
}

// newBeat returns a beat that is off.
func newBeat(now time.Duration) beat {
	return beat{windowEnd: now, restEnd: now, busyEnd: now, next: now}
}

// noteWrite records that a write of a session has arrived.
func (b *beat) noteWrite(session string, now time.Duration) {
	if now >= b.windowEnd {
		b.sessions = b.sessions[:0]
		b.windowEnd = now + beatWindow
	}
	if len(b.sessions) == beatSessionsMin || slices.Contains(b.sessions, session) {
		return
	}
	b.sessions = append(b.sessions, session)
	if len(b.sessions) == beatSessionsMin {
		b.busyEnd = b.windowEnd + beatWindow
	}
}

// delayEntry returns how long the next entry must still wait, or 0.
func (b *beat) delayEntry(now time.Duration) time.Duration {
	if now < b.restEnd || now >= b.busyEnd || now >= b.next {
		return 0
	}
	b.waited = true
	return b.next - now
}

// noteEntry records that an entry starts. gap is the time between the arrivals of its first and its last command.
func (b *beat) noteEntry(gap, now time.Duration) {
	if !b.waited {
		return
	}
	b.waited = false
	b.futile++
	if gap >= beatGapMin {
		b.futile = 0
	}
	if b.futile == beatFutileMax {
		b.futile = 0
		b.restEnd = now + beatRest
	}
}

// noteEntryEnd records that an entry has been committed, or has failed.
func (b *beat) noteEntryEnd(now time.Duration) {
	b.next = now + beatInterval
}
