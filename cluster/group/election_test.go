package group

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// Gossip may still consider a voter dead that has returned. A candidate that needs its vote must not overlook its log.
func TestElectionRankCountsEveryNeededVoter(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		// Gossip considers the first voters dead. The last voter is the lost leader, and the one before it ranks itself.
		voters, dead, want int
	}{
		{"the only other voter seems dead", 3, 1, 1},
		{"a majority seems alive", 5, 1, 2},
		{"no majority seems alive", 5, 2, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var ids []string
			servers := newToyGroup(t, c.voters, c.voters, func(cfg *Config) {
				ids = append(ids, cfg.ID)
				cfg.Alive = func(id string) (alive, known bool) { return !slices.Contains(ids[:c.dead], id), true }
			})
			servers[0].add(t, "word")
			lost, candidate := servers[c.voters-1], servers[c.voters-2]
			rig.Eventually(t, "equal logs", func() bool {
				return !slices.ContainsFunc(servers, func(s *toyServer) bool { return s.LastIndex() != servers[0].LastIndex() })
			})
			if got := candidate.electionRank(lost.cfg.ID); got != c.want {
				t.Errorf("%d voters are better candidates, want %d", got, c.want)
			}
		})
	}
}
