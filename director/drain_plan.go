package director

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// drainPlan collects the sessions of a drain that begin to move together, by their targets.
type drainPlan struct {
	free     capacity
	mayBatch bool
	placed   map[string]bool
	alone    []placement // each has one session
	together []placement // each has up to wire.MoveBatchMax
}

// placement is some sessions with one target.
type placement struct {
	to       *wire.Owner
	sessions []state.Summary
}

// capacityLeft returns how many more sessions the plan may take.
func (p *drainPlan) capacityLeft() int {
	sessions, moves := p.free.sessions-len(p.placed), p.free.moves-len(p.alone)
	if p.mayBatch && moves > 0 {
		return sessions
	}
	return min(sessions, moves)
}

func (p *drainPlan) add(sum *state.Summary, to *wire.Owner, movesAlone bool) {
	if p.placed == nil {
		p.placed = map[string]bool{}
	}
	p.placed[sum.ID] = true
	if movesAlone || !p.mayBatch {
		p.alone = append(p.alone, placement{to, []state.Summary{*sum}})
		return
	}
	i := slices.IndexFunc(p.together, func(b placement) bool {
		return b.to.GetWorker() == to.GetWorker() && len(b.sessions) < wire.MoveBatchMax
	})
	if i < 0 {
		i = len(p.together)
		p.together = append(p.together, placement{to: to})
	}
	p.together[i].sessions = append(p.together[i].sessions, *sum)
}

// makeDrainMoves returns the moves of a plan. If there is no space for all of them, the drain finds the other sessions again.
func (r *run) makeDrainMoves(plan *drainPlan, j *jobRun, nowUS uint64) []*move {
	var batches, singles []*move
	for _, p := range slices.Concat(plan.together, plan.alone) {
		if len(p.sessions) >= batchMin {
			m := r.newJobMove(j, nowUS, &state.Summary{}, p.to, wire.Reason_REASON_PLANNED_MAINTENANCE, -1)
			m.batch = p.sessions
			batches = append(batches, m)
			continue
		}
		for i := range p.sessions {
			singles = append(singles, r.newJobMove(j, nowUS, &p.sessions[i], p.to, wire.Reason_REASON_PLANNED_MAINTENANCE, -1))
		}
	}
	moves := append(batches, singles...)
	return moves[:min(len(moves), plan.free.moves)]
}
