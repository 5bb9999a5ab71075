package meter

const (
	hitterSets = 16
	hitterWays = 4
)

// hitters finds the sessions with the largest total weight in constant time and space. Sessions are
// hashed to sets, and each set is a weighted Misra-Gries summary ("Finding Repeated Elements", 1982).
// A session with more than a fifth of its set's weight is always present. Its load counts the runs
// since it last entered the set.
type hitters [hitterSets][hitterWays]hitter

type hitter struct {
	hash    uint64
	weight  uint64 // 0: the entry may be replaced
	session string
	load    SessionLoad
}

// add records one run. hash is the hash of session.
func (h *hitters) add(hash uint64, session string, weight uint64, load SessionLoad) {
	set := &h[hash%hitterSets]
	lightest := &set[0]
	for i := range set {
		e := &set[i]
		if e.hash == hash && e.session == session {
			e.weight += weight
			e.load.add(load)
			return
		}
		if e.weight < lightest.weight {
			lightest = e
		}
	}
	cancelled := min(weight, lightest.weight)
	for i := range set {
		set[i].weight -= cancelled
	}
	if weight > cancelled {
		*lightest = hitter{hash, weight - cancelled, session, load}
	}
}

// copyTo puts the sessions into sessions, except where that map has more runs of a session already.
func (h *hitters) copyTo(sessions map[string]SessionLoad) {
	for i := range h {
		for _, e := range h[i] {
			if e.load.Calls > sessions[e.session].Calls {
				sessions[e.session] = e.load
			}
		}
	}
}
