// Package overload decides which calls a node refuses because they would wait too long.
//
// A limit on the number of calls cannot do that, because the time that a number stands for depends on the handlers and
// on the machine. So each bottleneck has a [Queue], which measures how long work waits for it. As in CoDel (Nichols and
// Jacobson, "Controlling Queue Delay", 2012), only a delay that lasts is an overload, and a burst is served whole.
package overload

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// Target is the wait beyond which work is late.
	Target = 100 * time.Millisecond
	// Interval is how long all work must have been late before calls are refused.
	Interval = 500 * time.Millisecond
	// HoldTime is how long an overload lasts after a queue was last found too long. The queue empties several times in a
	// second while calls are refused, and each time must not count as the end of the overload.
	HoldTime = time.Second
	// retryAfterMax bounds the time that a refused caller is asked to wait.
	retryAfterMax = time.Second
)

// Queue measures the wait for a bottleneck that begins work in the order of its arrival. It holds no work itself. It is
// safe for concurrent use.
type Queue struct {
	now   func() time.Duration
	floor int

	mu       sync.Mutex
	waiting  []time.Duration // when each piece of work that still waits has entered, the oldest first
	passed   Place           // the last piece of work that has stopped waiting
	passedAt time.Duration
	// isLate is set while all work that has passed since lateSince was late.
	isLate          bool
	lateSince       time.Duration
	overloadedUntil time.Duration
	shares          shares // of the present overload
}

// Place is the number of a piece of work in a Queue.
type Place uint64

// NewQueue returns an empty queue on a monotonic clock. While at most floor pieces of work wait, it admits all calls: a
// delay then comes from a slow handler, disk or network, and fewer calls would not shorten it.
func NewQueue(now func() time.Duration, floor int) *Queue {
	return &Queue{now: now, floor: floor}
}

// Enter records that n pieces of work begin to wait, and returns the place of the last.
func (q *Queue) Enter(n int) Place {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now()
	if len(q.waiting) == 0 && now-q.passedAt > Target {
		q.isLate = false // the bottleneck has been idle
	}
	for range n {
		q.waiting = append(q.waiting, now)
	}
	return q.passed + Place(len(q.waiting))
}

// Pass records that the work at the given place has stopped waiting, and with it all earlier work.
func (q *Queue) Pass(place Place) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if place <= q.passed {
		return
	}
	n, now := int(place-q.passed), q.now()
	wasLate := q.isLate
	q.isLate = now-q.waiting[n-1] > Target
	if q.isLate && !wasLate {
		q.lateSince = now
	}
	q.passed, q.passedAt = place, now
	q.shares.served += float64(n)
	if n == len(q.waiting) {
		q.waiting = q.waiting[:0] // keeps the memory
	} else {
		q.waiting = q.waiting[n:]
	}
}

// Wait returns how long the oldest work has waited, and the place of the newest. The time is 0 if no work waits.
func (q *Queue) Wait() (time.Duration, Place) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.wait(q.now()), q.passed + Place(len(q.waiting))
}

func (q *Queue) wait(now time.Duration) time.Duration {
	if len(q.waiting) == 0 {
		return 0
	}
	return now - q.waiting[0]
}

// IsOverloaded reports whether Admit may refuse calls at present.
func (q *Queue) IsOverloaded() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.checkOverload(q.now())
}

// checkOverload begins or prolongs an overload if there is reason to, and reports whether there is one. A bottleneck that
// merely stops, as the log does in an election, lets no late work pass, and so begins none.
func (q *Queue) checkOverload(now time.Duration) bool {
	isOverloaded := now < q.overloadedUntil
	if len(q.waiting) <= q.floor || q.wait(now) <= Target {
		return isOverloaded
	}
	if !isOverloaded {
		if !q.isLate || now-q.lateSince < Interval {
			return false
		}
		q.shares = newShares(now)
	}
	q.overloadedUntil = now + HoldTime
	return true
}

// Admit decides about a new call. It returns 0 if the call may go on, and otherwise how long its caller should wait
// before it calls again: between twice Target and a second.
//
// In an overload, a call is refused while the oldest work is late, or while the queue holds more than the bottleneck
// serves in about half a second. A caller that asks for no more than its share is never refused. Neither is a
// caller that calls rarely, while the reserve for such calls lasts; see shares.
func (q *Queue) Admit(caller wire.CallerKey) (retryAfter time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now()
	if !q.checkOverload(now) {
		q.shares.asked = nil
		return 0
	}
	isWithinShare, isRare := q.shares.ask(caller, now)
	if isWithinShare || len(q.waiting) <= q.floor {
		return 0
	}
	wait := q.wait(now)
	if wait <= Target && float64(len(q.waiting)) <= q.shares.served/4 {
		return 0
	}
	if isRare && q.shares.takeReserve() {
		return 0
	}
	q.overloadedUntil = now + HoldTime
	return min(2*max(wait, Target), retryAfterMax)
}
