package director

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
)

// ParsePolicy parses the name of a placement policy: bounded_load (also the empty name),
// least_loaded or zone_spread.
func ParsePolicy(name string) (wire.Placement, error) {
	switch name {
	case "", "bounded_load":
		return wire.Placement_PLACEMENT_BOUNDED_LOAD, nil
	case "least_loaded":
		return wire.Placement_PLACEMENT_LEAST_LOADED, nil
	case "zone_spread":
		return wire.Placement_PLACEMENT_ZONE_SPREAD, nil
	}
	return 0, wire.Errorf(wire.Code_BAD_REQUEST, "invalid placement policy %q: use bounded_load, least_loaded or zone_spread", name)
}

// PolicyName returns the name of a policy.
func PolicyName(p wire.Placement) string {
	switch p {
	case wire.Placement_PLACEMENT_LEAST_LOADED:
		return "least_loaded"
	case wire.Placement_PLACEMENT_ZONE_SPREAD:
		return "zone_spread"
	}
	return "bounded_load"
}

// PlaceBy chooses a worker for session. Bounded load uses migrate.Place. Least loaded
// picks the worker with the fewest sessions for its capacity. Zone spread uses
// migrate.Place within the zone with the fewest sessions. Ties are broken by rendezvous
// hashing, so the order of workers does not matter. ok is false if no worker is
// eligible.
func PlaceBy(policy wire.Placement, session string, workers []migrate.Candidate, factor float64) (index int, ok bool) {
	switch policy {
	case wire.Placement_PLACEMENT_LEAST_LOADED:
		return placeLeastLoaded(session, workers)
	case wire.Placement_PLACEMENT_ZONE_SPREAD:
		return placeInZone(session, workers, factor)
	}
	return migrate.Place(session, workers, factor)
}

func placeLeastLoaded(session string, workers []migrate.Candidate) (int, bool) {
	best := -1
	var least, score float64
	for i := range workers {
		w := &workers[i]
		if !w.Eligible {
			continue
		}
		load, s := float64(w.Load+1)/w.Weight(), w.RendezvousScore(session)
		if best < 0 || load < least || load == least && (s > score || s == score && w.ID < workers[best].ID) {
			best, least, score = i, load, s
		}
	}
	return best, best >= 0
}

func placeInZone(session string, workers []migrate.Candidate, factor float64) (int, bool) {
	loads := zoneLoads(workers)
	zone, found := "", false
	for i := range workers {
		w := &workers[i]
		if w.Eligible && (!found || cmp.Or(cmp.Compare(loads[w.Zone], loads[zone]), cmp.Compare(w.Zone, zone)) < 0) {
			zone, found = w.Zone, true
		}
	}
	within := make([]migrate.Candidate, len(workers))
	copy(within, workers)
	for i := range within {
		within[i].Eligible = within[i].Eligible && within[i].Zone == zone
	}
	return migrate.Place(session, within, factor)
}

// zoneLoads counts the sessions of the eligible workers by zone.
func zoneLoads(workers []migrate.Candidate) map[string]int {
	loads := map[string]int{}
	for i := range workers {
		if w := &workers[i]; w.Eligible {
			loads[w.Zone] += w.Load
		}
	}
	return loads
}

// targetShares returns the fraction of all sessions that each worker should own, in
// proportion to its capacity. With zone spread, each zone first gets an equal fraction.
// An ineligible worker gets 0.
func targetShares(policy wire.Placement, workers []migrate.Candidate) []float64 {
	zoned := policy == wire.Placement_PLACEMENT_ZONE_SPREAD
	capacity := map[string]float64{}
	for i := range workers {
		if w := &workers[i]; w.Eligible {
			capacity[zoneOf(w, zoned)] += w.Weight()
		}
	}
	list := make([]float64, len(workers))
	for i := range workers {
		if w := &workers[i]; w.Eligible {
			list[i] = w.Weight() / capacity[zoneOf(w, zoned)] / float64(len(capacity))
		}
	}
	return list
}

func zoneOf(w *migrate.Candidate, zoned bool) string {
	if zoned {
		return w.Zone
	}
	return ""
}
