package director

import (
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// planDrain returns moves off a draining worker that fit into free: first in the order that the
// worker suggested, then by id the remaining sessions that are not idle.
func (r *run) planDrain(j *jobRun, now time.Duration, nowUS uint64, s *state.Reader, p *placer, free capacity) []*move {
	plan := &drainPlan{free: free, mayBatch: j.batches.isAllowed(now)}
	if left := r.placeInWorkerOrder(plan, j, now, s, p); !left {
		r.placeInOrderOfID(plan, j, now, s, p)
	}
	return r.makeDrainMoves(plan, j, nowUS)
}

// placeInOrderOfID reads only as many sessions as it is likely to need, because it runs whenever a
// few slots are free.
func (r *run) placeInOrderOfID(plan *drainPlan, j *jobRun, now time.Duration, s *state.Reader, p *placer) {
	id := j.row.GetWorker()
	for looked := 0; looked < r.cfg.AssignBatch; {
		want := min(r.cfg.AssignBatch-looked, max(2*plan.capacityLeft(), drainPageMin))
		page := s.SessionsOf(id, state.Page{After: j.cursor, Limit: want})
		looked += len(page)
		for i := range page {
			sum := &page[i]
			if plan.capacityLeft() == 0 {
				return
			}
			j.cursor = sum.ID
			if j.idle.mayBeIdle(sum) {
				continue
			}
			if full := r.placeDrainedSession(plan, j, now, sum, p); full {
				return
			}
		}
		if len(page) < want {
			j.cursor = "" // last page: start over next time
			return
		}
	}
}

// placeDrainedSession adds one session to the plan, unless the session cannot
// move now. full is true if no worker is eligible.
func (r *run) placeDrainedSession(plan *drainPlan, j *jobRun, now time.Duration, sum *state.Summary, p *placer) (full bool) {
	if plan.placed[sum.ID] || !r.mayDrainNow(sum, now) {
		return false
	}
	to := p.placeElsewhere(sum, j.row.GetWorker())
	if to == nil {
		j.lastFailure = p.explainStay(sum, j.row.GetWorker()).Error()
		return p.eligible == 0 // otherwise no eligible worker can serve this session
	}
	plan.add(sum, to, j.batches.alone[sum.ID])
	return false
}

// mayDrainNow reports whether a drain may begin a move of the session.
func (r *run) mayDrainNow(sum *state.Summary, now time.Duration) bool {
	return sum.Valid && sum.Migration == 0 && !r.isMoving(sum.ID) && r.jobs.backoff[sum.ID].until <= now
}

// drainPageMin is the minimum page size when a drain lists sessions.
const drainPageMin = 16

// planRebalanceMoves returns up to limit moves of a rebalance's plan, retries first. It skips a
// session whose epoch differs from the planned epoch, because the session has moved
// since. This is how a new leader finds the remaining steps, and why a plan never moves
// a session twice.
func (r *run) planRebalanceMoves(j *jobRun, now time.Duration, nowUS uint64, s *state.Reader, p *placer, limit int) []*move {
	var starts []*move
	again := j.retries
	j.retries = nil
	for i, t := range again {
		if len(starts) == limit || t.at > now {
			j.retries = append(j.retries, again[i])
			continue
		}
		if m := r.planRebalanceMove(j, t.place, now, nowUS, s, p); m != nil {
			starts = append(starts, m)
		}
	}
	for looked := 0; looked < r.cfg.AssignBatch && len(starts) < limit && j.place < int(j.row.GetPlanned()); looked++ {
		if m := r.planRebalanceMove(j, j.place, now, nowUS, s, p); m != nil {
			starts = append(starts, m)
		}
		j.place++
	}
	return starts
}

func (r *run) planRebalanceMove(j *jobRun, place int, now time.Duration, nowUS uint64, s *state.Reader, p *placer) *move {
	step, ok := s.PlanStep(j.row.GetId(), place)
	if !ok {
		return nil
	}
	sum, ok := s.Session(step.Session)
	if !ok || sum.Epoch != step.Epoch || !sum.Valid {
		return nil
	}
	w := s.Worker(step.To.GetWorker())
	switch {
	case w.GetState() != wire.WorkerState_WORKER_STATE_ACTIVE, w.GetStateVersion() < sum.StateVersion, s.LacksApp(w, sum.ID):
		j.abandoned++
		j.lastFailure = fmt.Sprintf(
			"%s: the planned target %s no longer accepts sessions, or cannot serve this one",
			step.Session,
			step.To.GetWorker(),
		)
		return nil
	case sum.Migration != 0 || r.isMoving(sum.ID) || !p.isEligible(w.GetId()):
		j.retryStep(place, now+backoffMin)
		return nil
	}
	return r.newJobMove(
		j,
		nowUS,
		&sum,
		&wire.Owner{Worker: w.GetId(), Incarnation: w.GetIncarnation()},
		wire.Reason_REASON_LOAD_BALANCING,
		place,
	)
}

// retryStep schedules a retry of the move at index place of a rebalance's plan, or abandons
// the move after planTries attempts.
func (j *jobRun) retryStep(place int, at time.Duration) {
	if j.tries[place]++; j.tries[place] >= planTries {
		j.abandoned++
		return
	}
	j.retries = append(j.retries, retry{place, at})
}

// newJobMove returns a move that belongs to job j. place is its index in the plan, or
// negative for a drain.
func (r *run) newJobMove(j *jobRun, nowUS uint64, sum *state.Summary, to *wire.Owner, why wire.Reason, place int) *move {
	within := r.cfg.MigrationTimeout
	if at := j.row.GetDeadlineUs(); at != 0 {
		left := time.Duration(min(at-min(at, nowUS), uint64(migrate.DeadlineMax/time.Microsecond))) * time.Microsecond
		within = max(min(within, left), migrate.DeadlineMin)
	}
	kind := "drain"
	if place >= 0 {
		kind = "rebalance"
	}
	return &move{
		req: migrate.Request{
			Session: sum.ID, Target: to.GetWorker(), Reason: why, Priority: j.row.GetPriority(), Deadline: within,
			By:  wire.Clip(fmt.Sprintf("%s, %s %d by %s", r.requesterName(), kind, j.row.GetId(), j.row.GetBy()), migrate.ByBytesMax),
			Job: j.row.GetId(),
		},
		to: to, epoch: sum.Epoch, job: j, place: place, done: make(chan struct{}),
	}
}

// isMoving reports whether this director has a running or queued move of the session.
func (r *run) isMoving(session string) bool {
	return r.bySession[session] != nil || r.queued[session] != nil
}
