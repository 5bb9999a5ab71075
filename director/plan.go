package director

import (
	"cmp"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// RebalanceOptions are the parameters of a rebalance.
type RebalanceOptions struct {
	Policy wire.Placement
	// MovesMax bounds the moves in the plan. 0 means as many as one job can hold.
	MovesMax int
}

// PlannedMove is one move of a rebalance.
type PlannedMove struct {
	Session string
	Epoch   uint64
	From    string // From and To are worker ids
	To      *wire.Owner
}

// Rebalance is a plan: its moves, and the session count of each eligible worker before
// and after.
type Rebalance struct {
	Moves         []PlannedMove // sorted by session id
	Before, After map[string]int
	// Left is the number of further moves that a complete rebalance would need.
	Left int
}

// planPage is the number of sessions read in one view of the state. It is small because
// a view blocks applying entries.
const planPage = 256

// PlanRebalance returns the moves after which no worker has more than its share,
// rounded up. It moves only the sessions that exceed a worker's share: first sessions
// that rank highest on another worker by rendezvous hashing, then others in order of
// id. The same state gives the same plan, so a dry run shows the actual moves.
//
// Sessions within their worker's share stay, although a new hash would put many
// of them elsewhere, because each move pauses a client.
//
// PlanRebalance calls view many times. A million sessions take seconds.
func PlanRebalance(view func(func(*state.Reader)), alive func(string) (bool, bool), opt RebalanceOptions) Rebalance {
	var p *placer
	view(func(s *state.Reader) { p = newPlacer(s, alive, nil) })
	b := newBalancer(view, p, opt)
	b.planMoves(true)
	b.planMoves(false)
	return b.result()
}

// newBalancer returns a balancer with an empty plan for the eligible workers of p.
func newBalancer(view func(func(*state.Reader)), p *placer, opt RebalanceOptions) *balancer {
	p.policy = opt.Policy
	b := &balancer{
		view:     view,
		p:        p,
		loads:    make([]int, len(p.workers)),
		quota:    make([]int, len(p.workers)),
		taken:    map[string]bool{},
		movesMax: wire.JobMovesMax,
	}
	if opt.MovesMax > 0 {
		b.movesMax = min(b.movesMax, opt.MovesMax)
	}
	total := 0
	for i := range p.workers {
		b.loads[i] = p.workers[i].Load
		if p.workers[i].Eligible {
			total += b.loads[i]
		}
	}
	for i, share := range targetShares(opt.Policy, p.workers) {
		// Subtract a little, so that a floating-point error cannot round a whole number up.
		b.quota[i] = int(math.Ceil(share*float64(total) - 1e-6))
	}
	return b
}

// result returns the plan.
func (b *balancer) result() Rebalance {
	plan := Rebalance{Moves: b.moves, Left: b.sessionsLeftOverQuota(), Before: map[string]int{}, After: map[string]int{}}
	for i := range b.p.workers {
		if w := &b.p.workers[i]; w.Eligible {
			plan.Before[w.ID], plan.After[w.ID] = w.Load, b.loads[i]
		}
	}
	slices.SortFunc(plan.Moves, func(a, b PlannedMove) int { return cmp.Compare(a.Session, b.Session) })
	return plan
}

// moveBytes bounds the encoded size of a planned move, excluding its session id.
const moveBytes = 24

type balancer struct {
	view         func(func(*state.Reader))
	p            *placer
	loads, quota []int
	moves        []PlannedMove
	bytes        int // encoded size of the planned moves
	taken        map[string]bool
	movesMax     int // maximum number of moves; lowered when the plan reaches its byte limit
}

func (b *balancer) isPlanFull() bool { return len(b.moves) >= b.movesMax }

// sessionsLeftOverQuota returns how many sessions exceed their workers' fair shares but did
// not fit into the plan. It returns 0 unless the plan is full.
func (b *balancer) sessionsLeftOverQuota() (n int) {
	for i := range b.loads {
		if b.isPlanFull() && b.p.workers[i].Eligible {
			n += max(b.loads[i]-b.quota[i], 0)
		}
	}
	return n
}

// planMoves plans moves off the workers that are above their quota (their fair share of
// sessions). With preferredOnly it moves only sessions whose first choice is another worker
// with space.
func (b *balancer) planMoves(preferredOnly bool) {
	for from := range b.p.workers {
		w := &b.p.workers[from]
		for after := ""; w.Eligible && b.loads[from] > b.quota[from] && !b.isPlanFull(); {
			var page []state.Summary
			b.view(func(s *state.Reader) { page = s.SessionsOf(w.ID, state.Page{After: after, Limit: planPage}) })
			for i := range page {
				if b.loads[from] <= b.quota[from] || b.isPlanFull() {
					break
				}
				b.considerSession(from, &page[i], preferredOnly)
			}
			if len(page) < planPage {
				break
			}
			after = page[len(page)-1].ID
		}
	}
}

func (b *balancer) considerSession(from int, sum *state.Summary, preferredOnly bool) {
	if !sum.Valid || sum.Migration != 0 || b.taken[sum.ID] {
		return
	}
	if preferredOnly {
		if first := b.preferredWorker(sum.ID); first == from || b.loads[first] >= b.quota[first] {
			return
		}
	}
	to, ok := b.chooseTarget(sum)
	if !ok {
		return
	}
	if b.bytes += len(sum.ID) + moveBytes; b.bytes > wire.JobPlanBytesMax {
		b.movesMax = len(b.moves)
		return
	}
	b.taken[sum.ID] = true
	b.loads[from]--
	b.loads[to]++
	w := &b.p.workers[to]
	b.moves = append(b.moves, PlannedMove{
		Session: sum.ID, Epoch: sum.Epoch, From: b.p.workers[from].ID,
		To: &wire.Owner{Worker: w.ID, Incarnation: w.Incarnation},
	})
}

// preferredWorker returns the eligible worker that ranks highest for a session.
func (b *balancer) preferredWorker(session string) int {
	best, bestScore := -1, 0.0
	for i := range b.p.workers {
		if w := &b.p.workers[i]; w.Eligible {
			if score := w.RendezvousScore(session); best < 0 || score > bestScore {
				best, bestScore = i, score
			}
		}
	}
	return best
}

// chooseTarget chooses, by the policy, among the workers that are below their quota.
func (b *balancer) chooseTarget(sum *state.Summary) (int, bool) {
	open := make([]migrate.Candidate, len(b.p.workers))
	copy(open, b.p.suitedFor(sum))
	any := false
	for i := range open {
		open[i].Load = b.loads[i]
		open[i].Eligible = open[i].Eligible && b.loads[i] < b.quota[i]
		any = any || open[i].Eligible
	}
	if !any {
		return 0, false
	}
	// The quota is the only bound here, so disable the load factor.
	return PlaceBy(b.p.policy, sum.ID, open, math.MaxInt32)
}

// StartJobCommand adds the plan to c and returns the command that starts it as a job.
func (p *Rebalance) StartJobCommand(c *wire.StartJob) *wire.Command {
	c.Kind = wire.JobKind_JOB_KIND_REBALANCE
	places := map[string]uint32{}
	for _, m := range p.Moves {
		to, ok := places[m.To.GetWorker()]
		if !ok {
			to = uint32(len(c.Targets))
			places[m.To.GetWorker()] = to
			c.Targets = append(c.Targets, m.To)
		}
		c.Plan = append(c.Plan, &wire.PlannedMove{Session: m.Session, Epoch: m.Epoch, To: to})
	}
	return &wire.Command{Kind: &wire.Command_StartJob{StartJob: c}}
}
