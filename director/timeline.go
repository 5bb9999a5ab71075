package director

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// failoversMax bounds the failovers that a director remembers.
const failoversMax = 64

// electionRelevance is how soon after an election the failover of the former leader must begin to
// count as the same event.
const electionRelevance = 3 * time.Second

// Failover is the timeline of one worker's failover, as recorded by the director that
// handled it. Times are on the director's wall clock; a zero time means that the step
// has not happened.
type Failover struct {
	Worker      string
	Incarnation uint64
	Why         string // the reason for the suspicion
	// Lost is the last contact with the worker if it was the leader, and Election the time from then
	// until this director started. For other workers Lost is when the director noticed the loss.
	Lost     time.Time
	Election time.Duration
	// Suspected is when the suspicion began, PromisesOut when the fence became
	// possible, and Fenced when the fence committed.
	Suspected, PromisesOut, Fenced time.Time
	// Assigned is when the last session that was in use got its new owner, or else the first of the others.
	Assigned time.Time
	// Sessions counts the reassigned sessions that were in use: they had a client or work, or a caller has requested an
	// owner for them. Others counts the rest. They were awake, so callers that do not attach have used them recently.
	Sessions, Others int
}

// timeline remembers the latest failovers. It is kept when the node loses leadership.
type timeline struct {
	clock env.Clock
	mu    sync.Mutex
	list  []Failover
	// The latest election that this node won.
	formerLeader        string
	leaderLost, elected time.Time
}

func (t *timeline) recordElection(formerLeader string, silence time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.formerLeader, t.elected = formerLeader, t.clock.Wall()
	t.leaderLost = t.elected.Add(-silence)
}

// setLost records that a worker's loss is noticed now. t.mu is held.
func (t *timeline) setLost(f *Failover, now time.Time) {
	f.Lost, f.Election = now, 0
	if f.Worker == t.formerLeader && now.Sub(t.elected) < electionRelevance {
		f.Lost, f.Election = t.leaderLost, t.elected.Sub(t.leaderLost)
	}
}

// update applies fn to the record of an incarnation's failover, creating the record if
// needed.
func (t *timeline) update(worker string, incarnation uint64, fn func(f *Failover, now time.Time)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := len(t.list) - 1; i >= 0; i-- {
		if f := &t.list[i]; f.Worker == worker && f.Incarnation == incarnation {
			fn(f, t.clock.Wall())
			return
		}
	}
	if len(t.list) == failoversMax {
		t.list = append(t.list[:0], t.list[1:]...)
	}
	t.list = append(t.list, Failover{Worker: worker, Incarnation: incarnation})
	fn(&t.list[len(t.list)-1], t.clock.Wall())
}

// recordSuspicion records the start of a suspicion, replacing any earlier suspicion.
func (t *timeline) recordSuspicion(worker string, incarnation uint64, why string) {
	t.update(worker, incarnation, func(f *Failover, now time.Time) {
		f.Suspected, f.Why = now, why
		t.setLost(f, now)
	})
}

// recordFalseAlarm records that a suspected worker was not lost.
func (t *timeline) recordFalseAlarm(worker string, incarnation uint64) {
	t.update(worker, incarnation, func(f *Failover, _ time.Time) { f.Lost, f.Election = time.Time{}, 0 })
}

func (t *timeline) recordPromisesOut(worker string, incarnation uint64) {
	t.update(worker, incarnation, func(f *Failover, now time.Time) { f.PromisesOut = now })
}

func (t *timeline) recordFence(worker string, incarnation uint64) {
	t.update(worker, incarnation, func(f *Failover, now time.Time) { f.Fenced = now })
}

// recordAssignment records a successful reassignment. requested is set if a caller waits for it.
func (t *timeline) recordAssignment(was state.Summary, requested bool, res *wire.Result) {
	if was.Asleep || res.GetCode() != wire.Code_OK || res.GetDuplicate() {
		return
	}
	t.update(was.Owner.GetWorker(), was.Owner.GetIncarnation(), func(f *Failover, now time.Time) {
		if f.Lost.IsZero() { // the worker restarted, or another director fenced it
			t.setLost(f, now)
		}
		if was.Attached > 0 || was.DueUS != 0 || requested {
			f.Assigned = now
			f.Sessions++
			return
		}
		f.Others++
		if f.Assigned.IsZero() {
			f.Assigned = now
		}
	})
}

// Failovers returns the latest failovers that this director handled, in order.
func (d *Director) Failovers() []Failover {
	t := d.cfg.times
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]Failover(nil), t.list...)
}
