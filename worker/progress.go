package worker

import (
	"sync"
	"time"
)

const (
	// stallChecks is how many times within Config.StallAfter the worker checks whether the log still answers.
	stallChecks = 8
	// cutOffAfter is how long a worker that cannot reach the log keeps its idle clients, after its last contact with a
	// majority. It is well below migrate.ReconnectMin, the time for which the next owner waits for those clients.
	cutOffAfter = 10 * time.Second
	// aftermath is how long after an outage of the log, or a pause of the process, the worker still blames the end of a
	// stream on that event. A node needs that long to notice that a client has given up its connection.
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

	mu           sync.Mutex
	outstanding  int           // the number of proposals in flight
	since        time.Duration // time of the last result, or of the first proposal after an idle period
	stalled      bool
	hadLease     bool
	silence      time.Duration // how long the process has run without a result from the log and without a lease
	checkedAt    time.Duration
	checkedAwake time.Duration // checkedAt by Config.Awake
	wasDelayed   bool
	delayedAt    time.Duration // the last time at which results were overdue or the process was paused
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

// isOverdue reports whether proposals are in flight, and none has had a result for Config.StallAfter. p.mu is held.
func (p *progress) isOverdue(now time.Duration) bool {
	return p.outstanding > 0 && now-p.since >= p.limit
}

// checkEvery returns the interval at which the worker checks whether the log still answers.
func (p *progress) checkEvery() time.Duration { return p.limit / stallChecks }

// check is called periodically with the state of the worker's lease. It reports true once at the start of each stall,
// that is, when results from the log are overdue and the worker has no lease.
func (p *progress) check(now, awake time.Duration, hasLease bool) (stallBegan bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.noteDelay(now)
	p.silence += awake - p.checkedAwake // a pause of this process says nothing about the other nodes
	p.checkedAt, p.checkedAwake = now, awake
	if hasLease {
		p.hadLease = true
		p.silence = 0
		return false
	}
	stallBegan = !p.stalled && p.isOverdue(now)
	p.stalled = p.stalled || stallBegan
	return stallBegan
}

// noteDelay records the present time as that of a delay if results from the log are overdue, or if the periodic check
// is so late that the process must have been paused. p.mu is held.
func (p *progress) noteDelay(now time.Duration) {
	if p.isOverdue(now) || now-p.checkedAt >= p.limit+p.checkEvery() {
		p.wasDelayed, p.delayedAt = true, now
	}
}

// wasDelayedWithin reports whether results from the log were overdue, or the process was paused, at any time within the
// given period before now.
func (p *progress) wasDelayedWithin(now, period time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.noteDelay(now)
	return p.wasDelayed && now-p.delayedAt < period
}

// needsProbe reports whether the worker should propose something only to see whether the log answers. That is so if it
// lost its lease a while ago and has no proposal in flight.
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

// cutOffFor reports whether the worker counts as cut off from the cluster, and for how long it has. It does once its
// proposals are overdue, and it has had neither a result nor a lease for cutOffAfter.
func (p *progress) cutOffFor() (d time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.silence - cutOffAfter, p.stalled && p.silence >= cutOffAfter
}
