package group

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/internal/transport"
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
				steady(cfg)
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

// An isolation also closes the connection over which a server has started its last early election.
func TestEarlyElectionAfterAnIsolation(t *testing.T) {
	t.Parallel()
	servers := newToyGroup(t, 2, 2, steady)
	for range 3 { // the third is the same server's second
		leader, others := leaderOf(t, servers)
		s := others[0]
		rig.Eventually(t, "equal logs", func() bool { return s.LastIndex() == leader.LastIndex() && s.raft.State() == raft.Follower })
		term := s.raft.CurrentTerm()
		s.startElection("a test")
		rig.Eventually(t, "an election", func() bool { return s.raft.CurrentTerm() > term && !leader.IsLeader() })
		s.setIsolated(true)
		s.setIsolated(false)
	}
}

// Raft grants its leader's pre-votes, so only the verdict can deny them here.
func TestLateLeaderYieldsForATime(t *testing.T) {
	t.Parallel()
	leader, others := leaderOf(t, newToyGroup(t, 2, 2, nil))
	voter := others[0]
	id := raft.ServerID(voter.cfg.ID)
	req := &raft.RequestPreVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.cfg.ID), Addr: []byte(leader.cfg.Advertise)},
		Term:      100, LastLogTerm: 99,
	}
	for _, left := range []time.Duration{0, time.Hour} {
		voter.late.Store(&lateLeader{id: leader.cfg.ID, until: voter.cfg.Clock.Now() + left})
		var resp raft.RequestPreVoteResponse
		rig.Must(t, leader.trans.RequestPreVote(id, transport.Address(id), req, &resp))
		if resp.Granted != (left == 0) {
			t.Errorf("with %v left to yield, the pre-vote is granted: %v", left, resp.Granted)
		}
	}
}
