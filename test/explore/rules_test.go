package explore

import (
	"testing"

	"github.com/baton-cluster/baton/test/explore/search"
)

// rules are those of the search's own part, each with a scope in which it is
// missed when it is taken out.
var rules = []scope{
	{without: "unfreezes unasked", nodes: 2, clients: 1, plan: "r", moves: 1},
	{without: "an older claim", nodes: 2, clients: 1, plan: "wr", moves: 1},
	{without: "orphans", nodes: 2, clients: 1, moves: 1, gone: 1},
	{without: "the exit comes before its proof", nodes: 2, clients: 2, shared: true, plan: "w", planB: "r", cuts: 1, proofs: 1},
	{without: "a proof is of one incarnation", nodes: 2, clients: 2, shared: true, plan: "w", planB: "r", crashes: 1, proofs: 1},
	{without: "the replica has the last result", nodes: 2, clients: 1, plan: "wr", fences: 1, cuts: 1, inherits: 1},
	{without: "a local Claim needs the last result", nodes: 2, clients: 1, plan: "w", gone: 1},
	{without: "absent clients are detached", nodes: 2, clients: 1, fences: 1, gone: 1, inherits: 1},
}

// TestRules: the search sees what it is for.
func TestRules(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: make explore")
	}
	for _, sc := range rules {
		if raced && sc.gone > 0 {
			continue
		}
		t.Run(sc.without, func(t *testing.T) {
			rep := search.Run[state](newWorld(sc), search.Limits{})
			if rep.Wrong == "" {
				t.Fatalf("not missed in %d states (complete: %v)", rep.States, rep.Complete)
			}
			t.Logf("missed after %d states:\n%s", rep.States, &story{sc, rep.Wrong, rep.Story})
		})
	}
}
