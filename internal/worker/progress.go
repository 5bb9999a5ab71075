package worker

import (
	"sync"
	"time"
)

const (
	// stallChecks is the number of checks for a stall in each StallAfter.
	stallChecks = 8
	// cutOffAfter is how long a stalled worker keeps its idle clients after its last contact with a majority. It is well below
	// migrate.ReconnectMin, the time for which their next owner waits for them.
	cutOffAfter = 10 * time.Second
	// aftermath is how long after a delay a stream may still end because of it. A node needs that long to notice that a client
	// has given up its connection.
	aftermath = 20 * time.Second
)

// progress tracks whether the log answers the worker. It tracks all proposals together, because without a quorum none of
// them completes. It distinguishes three degrees of trouble:
//
//	delayed  proposals have had no result for limit, or the process has not run for that long
//	stalled  proposals have had no result for limit, and the worker has no lease
//	cut off  the worker is stalled, and has had neither a result nor a lease for cutOffAfter
type progress struct {
	limit time.Duration // Config.StallAfter

	mu          sync.Mutex
	outstanding int
	since       time.Duration // time of the last result, or of the first proposal after an idle period
	stalled     bool
	hadLease    bool
	silence     time.Duration // how long the process has run without a result and without a lease
	checkedAt   time.Duration
	wasDelayed  bool
	delayedAt   time.Duration // when the worker was last seen to be delayed, if wasDelayed
}

func (p *progress) beginProposal(now time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.outstanding == 0 {
		p.since = now
	}
	p.outstanding++
}

func (p *progress) endProposal(now time.Duration, answered bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isOverdue(now) {
		p.wasDelayed, p.delayedAt = true, now
	}
	p.outstanding--
	if answered {
		p.since = now
		p.silence = 0
	}
	// With no proposal in flight there is no evidence of a stall: admit clients
	// again.
	if answered || p.outstanding == 0 {
		p.stalled = false
	}
}

// isOverdue reports whether proposals have had no result for limit. p.mu is held.
func (p *progress) isOverdue(now time.Duration) bool {
	return p.outstanding > 0 && now-p.since >= p.limit
}

// checkEvery returns the interval between two calls of check.
func (p *progress) checkEvery() time.Duration { return p.limit / stallChecks }

// check records whether the worker holds its lease, and reports whether a stall has begun since the last check.
func (p *progress) check(now time.Duration, hasLease bool) (stallBegan bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.noteDelay(now)
	p.silence += min(now-p.checkedAt, 2*p.checkEvery()) // a pause of this process says nothing about the other nodes
	p.checkedAt = now
	if hasLease {
		p.hadLease = true
		p.silence = 0
		return false
	}
	stallBegan = !p.stalled && p.isOverdue(now)
	p.stalled = p.stalled || stallBegan
	return stallBegan
}

// noteDelay records a delay that lasts until now, if there is one. p.mu is held.
func (p *progress) noteDelay(now time.Duration) {
	if p.isOverdue(now) || now-p.checkedAt >= p.limit+p.checkEvery() {
		p.wasDelayed, p.delayedAt = true, now
	}
}

// wasDelayedWithin reports whether the worker is delayed, or has been during the last period.
func (p *progress) wasDelayedWithin(now, period time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.noteDelay(now)
	return p.wasDelayed && now-p.delayedAt < period
}

// needsProbe reports whether the worker has lost its lease, and has no proposal that would reveal a stall.
func (p *progress) needsProbe() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hadLease && p.outstanding == 0 && p.silence >= p.limit
}

func (p *progress) isStalled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalled
}

// cutOffFor returns how long the worker has been cut off. ok is false if it is not.
func (p *progress) cutOffFor() (d time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.silence - cutOffAfter, p.stalled && p.silence >= cutOffAfter
}
