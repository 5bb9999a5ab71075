package migrate

import (
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// PlacementFactor is the usual factor for Place: a worker gets no further session once it owns 1.25 times its fair
// share. That is loose enough for most sessions to go to the worker that their hash prefers.
const PlacementFactor = 1.25

// loadMax caps the result of LoadBound, so that the result fits an int however large the factor is.
const loadMax = 1 << 53

// Candidate is a worker that a session could be placed on.
type Candidate struct {
	ID          string
	Incarnation uint64
	// Load is the number of sessions that the worker owns.
	Load int
	// Capacity is the worker's weight relative to the other workers: twice the capacity gets twice as many sessions. 0
	// counts as 1.
	Capacity uint64
	// Eligible is false if the worker must not receive sessions.
	Eligible bool
	// Zone is the worker's failure zone, or empty.
	Zone string
	// Row is the worker's record in the replicated state. Only Suited reads it, to learn which apps the worker has,
	// which versions of a session's state it can read, and whether it lags.
	Row *wire.WorkerRow
}

// Candidates returns one Candidate for each worker, in the same order, with Load 0. A candidate is eligible if its
// worker is active, that is, neither draining nor fenced.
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

// Owner returns the worker's id and incarnation, as commands name a session's owner.
func (c *Candidate) Owner() *wire.Owner { return &wire.Owner{Worker: c.ID, Incarnation: c.Incarnation} }

// Suited returns the list of workers with Eligible cleared for each worker that cannot serve the session. A worker can
// serve the session if its application can read state of version stateVersion, and it has an app for the session. If no
// such worker has an app, the session may need none, so apps are then ignored. A worker whose replica lags is suited
// only if no other is.
//
// Suited never modifies its argument, and returns the same slice if nothing changes.
func Suited(workers []Candidate, session string, stateVersion uint32) []Candidate {
	reads := func(c Candidate) bool { return c.Eligible && c.Row.GetStateVersion() >= stateVersion }
	needsApp := slices.ContainsFunc(workers, func(c Candidate) bool { return reads(c) && c.Row.HasApp(session) })
	serves := func(c Candidate) bool { return reads(c) && (!needsApp || c.Row.HasApp(session)) }
	anyKeepsUp := slices.ContainsFunc(workers, func(c Candidate) bool { return serves(c) && !c.Row.GetLags() })
	suits := func(c Candidate) bool { return serves(c) && (!anyKeepsUp || !c.Row.GetLags()) }
	if !slices.ContainsFunc(workers, func(c Candidate) bool { return c.Eligible && !suits(c) }) {
		return workers
	}
	suited := slices.Clone(workers)
	for i, c := range workers {
		suited[i].Eligible = suits(c)
	}
	return suited
}

// Place chooses a worker for a session, and returns its index in workers. ok is false if no worker is eligible.
//
// Among the eligible workers whose load is below their bound, Place picks the one that ranks highest by weighted
// rendezvous hashing. A worker's bound is ceil(factor × (total load + 1) × the worker's share of the capacity), with
// factor at least 1, so some worker is always below its bound. Adding or removing a worker affects only the sessions
// that this worker gains or loses, unless bounds are hit. The order of workers does not matter.
//
// Thaler and Ravishankar, "Using Name-Based Mappings to Increase Hit Rates", 1998; Mirrokni, Thorup and Zadimoghaddam,
// "Consistent Hashing with Bounded Loads", 2018.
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

// rankHighest returns the index of the worker with the highest rendezvous score for the session, among the eligible
// workers for which accept returns true. ok is false if there is no such worker.
func rankHighest(session string, workers []Candidate, accept func(*Candidate) bool) (index int, ok bool) {
	best, bestScore := -1, 0.0
	for i := range workers {
		w := &workers[i]
		if !w.Eligible || !accept(w) {
			continue
		}
		score := w.RendezvousScore(session)
		winsTie := best >= 0 && score == bestScore && w.ID < workers[best].ID
		if best < 0 || score > bestScore || winsTie {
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
