package migrate

import (
	"cmp"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// PlacementFactor is how far above its fair share a worker may be filled before
// a session goes to its next choice: 1.25 keeps most sessions at their first
// choice and no worker a quarter above its share.
const PlacementFactor = 1.25

// loadMax caps the result of LoadBound, so that it fits an int for any factor.
const loadMax = 1 << 53

// Candidate is a worker that a session could be placed on.
type Candidate struct {
	ID          string
	Incarnation uint64
	// Load is the number of sessions that the worker owns.
	Load int
	// Capacity is its relative weight; 0 counts as 1.
	Capacity uint64
	// Eligible is false if the worker must not receive sessions.
	Eligible bool
	// Zone is the worker's failure zone, or empty.
	Zone string
	// Row has the worker's state version and its apps. Only Suited reads it.
	Row *wire.WorkerRow
}

// Candidates returns the candidates for workers, without a load. The active workers are eligible.
func Candidates(workers []*wire.WorkerRow) []Candidate {
	list := make([]Candidate, len(workers))
	for i, w := range workers {
		list[i] = Candidate{
			ID: w.GetId(), Incarnation: w.GetIncarnation(), Capacity: w.GetCapacity(), Zone: w.GetZone(), Row: w,
			Eligible: w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE,
		}
	}
	return list
}

// Owner names the worker's incarnation.
func (c *Candidate) Owner() *wire.Owner { return &wire.Owner{Worker: c.ID, Incarnation: c.Incarnation} }

// Suited returns workers, of which only those stay eligible that can serve a session: they read its state version, and they
// have an app for it. If none of them has an app, the session may need none, so apps do not matter. The result may be workers
// itself, which is never modified.
func Suited(workers []Candidate, session string, stateVersion uint32) []Candidate {
	reads := func(c Candidate) bool { return c.Eligible && c.Row.GetStateVersion() >= stateVersion }
	needsApp := slices.ContainsFunc(workers, func(c Candidate) bool { return reads(c) && c.Row.HasApp(session) })
	suits := func(c Candidate) bool { return reads(c) && (!needsApp || c.Row.HasApp(session)) }
	if !slices.ContainsFunc(workers, func(c Candidate) bool { return c.Eligible && !suits(c) }) {
		return workers
	}
	suited := slices.Clone(workers)
	for i, c := range workers {
		suited[i].Eligible = suits(c)
	}
	return suited
}

// Place chooses a worker for session. Among the eligible workers below their load
// bound, it picks the highest by weighted rendezvous hashing. The bound is ceil(factor
// × (total load + 1) × the worker's share of the capacity) with factor at least 1, so
// some worker is always below it. Adding or removing a worker affects only the sessions
// that it gains or loses, unless bounds are hit. The order of workers does not matter.
// ok is false if no worker is eligible.
//
// Thaler and Ravishankar, "Using Name-Based Mappings to Increase Hit Rates",
// 1998; Mirrokni, Thorup and Zadimoghaddam, "Consistent Hashing with Bounded
// Loads", 2018.
func Place(session string, workers []Candidate, factor float64) (index int, ok bool) {
	total, capacity := 0, 0.0
	for i := range workers {
		if w := &workers[i]; w.Eligible {
			total += max(w.Load, 0)
			capacity += w.Weight()
		}
	}
	if capacity == 0 {
		return 0, false
	}
	return rankHighest(session, workers, func(w *Candidate) bool { return w.Load < w.LoadBound(total, capacity, factor) })
}

// Successor returns the worker that takes over session if its owner dies: the eligible
// worker, other than owner, that ranks highest by rendezvous hashing. If workers includes the
// owner, those in other zones come first. Load is ignored, so all nodes that know the same
// workers compute the same successor. ok is false if there is no such worker.
func Successor(session, owner string, workers []Candidate) (index int, ok bool) {
	if i := slices.IndexFunc(workers, func(w Candidate) bool { return w.ID == owner }); i >= 0 {
		if index, ok = rankHighest(session, workers, func(w *Candidate) bool { return w.Zone != workers[i].Zone }); ok {
			return index, true
		}
	}
	return rankHighest(session, workers, func(w *Candidate) bool { return w.ID != owner })
}

// rankHighest returns the eligible and accepted worker with the highest rendezvous score.
func rankHighest(session string, workers []Candidate, accept func(*Candidate) bool) (index int, ok bool) {
	best, bestScore := -1, 0.0
	for i := range workers {
		w := &workers[i]
		if !w.Eligible || !accept(w) {
			continue
		}
		score := w.RendezvousScore(session)
		if best < 0 || score > bestScore || score == bestScore && cmp.Compare(w.ID, workers[best].ID) < 0 {
			best, bestScore = i, score
		}
	}
	return best, best >= 0
}

// Weight returns the capacity as a weight, at least 1.
func (c *Candidate) Weight() float64 { return float64(max(c.Capacity, 1)) }

// LoadBound returns how many sessions the worker may own when total sessions are spread
// over workers with the given combined capacity: factor times its share, at least 1.
func (c *Candidate) LoadBound(total int, capacity, factor float64) int {
	if !(factor >= 1) { // also catches NaN
		factor = 1
	}
	// Divide last, so that a rounding error cannot push a whole number up.
	b := math.Ceil(factor * float64(total+1) * c.Weight() / capacity)
	return int(min(max(b, 1), loadMax))
}

// RendezvousScore returns the rendezvous score −weight / ln(u), where u in (0, 1) is the hash of
// session and worker id. A worker has the highest score with a probability proportional
// to its weight.
func (c *Candidate) RendezvousScore(session string) float64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.WriteString(session)
	_, _ = d.Write([]byte{0}) // ids hold no zero byte: "ab"+"c" is not "a"+"bc"
	_, _ = d.WriteString(c.ID)
	u := (float64(d.Sum64()>>11) + 0.5) / (1 << 53)
	return -c.Weight() / math.Log(u)
}
