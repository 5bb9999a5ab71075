package transport

import (
	"cmp"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
)

var threeVoters, fiveVoters = []string{"a", "b", "c"}, []string{"a", "b", "c", "d", "e"}

// sortByAppends puts the followers with the most appends first.
func sortByAppends(followers []*raftServer) {
	slices.SortFunc(followers, func(a, b *raftServer) int { return cmp.Compare(b.disk.appends.Load(), a.disk.appends.Load()) })
}

func TestSpareFollowersGetBatches(t *testing.T) {
	for _, ids := range [][]string{threeVoters, fiveVoters} {
		synctest.Test(t, func(t *testing.T) {
			const entries = 200
			leader, followers := startServers(t, ids, (*Transport).Handle)
			for i, s := range followers { // so that the same followers are always first
				s.disk.delay.Store(int64(diskTime) - int64(i))
			}
			if delayed, longest := leader.commit(t, entries); delayed > 0 {
				t.Errorf("%d commits were delayed, by up to %v", delayed, longest)
			}
			time.Sleep(sparePause + diskTime)
			sortByAppends(followers)
			for i, s := range followers {
				if n := s.disk.appends.Load(); i >= len(ids)/2 && n > entries/5 {
					t.Errorf("%d voters: a spare follower made %d appends for %d entries", len(ids), n, entries)
				}
				if s.LastIndex() != leader.LastIndex() {
					t.Errorf("a follower has %d of %d entries", s.LastIndex(), leader.LastIndex())
				}
			}
		})
	}
}

func TestFollowerFaultDelaysOneCommit(t *testing.T) {
	for name, fault := range map[string]func(*raftServer){
		"slow": func(s *raftServer) { s.disk.delay.Store(int64(50 * diskTime)) },
		"dead": func(s *raftServer) { s.trans.SetIsolated(true) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, ids := range [][]string{threeVoters, fiveVoters} {
				for victim := range len(ids) - 1 {
					synctest.Test(t, func(t *testing.T) {
						leader, followers := startServers(t, ids, (*Transport).Handle)
						for i, s := range followers {
							s.disk.delay.Store(int64(diskTime) - int64(i))
						}
						leader.commit(t, 45)
						fault(followers[victim])
						if delayed, longest := leader.commit(t, 100); delayed > 1 || longest > sparePause+diskTime {
							t.Errorf("follower %d of %d voters: %d commits were delayed, by up to %v", victim, len(ids), delayed, longest)
						}
					})
				}
			}
		})
	}
}

func TestPauseEndsEarly(t *testing.T) {
	request := func(term, index uint64, bytes int) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{Term: term, Entries: []*raft.Log{{Index: index, Data: make([]byte, bytes)}}}
	}
	for name, c := range map[string]struct {
		event func(*followerPacer)
		ends  bool
	}{
		"small backlog":        {func(p *followerPacer) { p.recordSuccess("b", request(2, 12, 1)) }, false},
		"many entries":         {func(p *followerPacer) { p.recordSuccess("b", request(2, 11+backlogEntries, 1)) }, true},
		"many bytes":           {func(p *followerPacer) { p.recordSuccess("b", request(2, 12, backlogBytes)) }, true},
		"first to acknowledge": {func(p *followerPacer) { p.recordSuccess("c", request(2, 11, 1)) }, true},
		"ahead of a voter only": {func(p *followerPacer) {
			p.recordSuccess("x", request(2, 11, 1))
			p.recordSuccess("c", request(2, 11, 1))
		}, true},
		"former term": {func(p *followerPacer) { p.recordSuccess("c", request(1, 11, 1)) }, false},
		"expedited":   {(*followerPacer).suspend, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFollowerPacer(env.OSClock{}, func() []string { return threeVoters })
				p.recordSuccess("b", request(2, 10, 1))
				ended := make(chan bool, 1)
				go func() {
					p.pauseIfSpare("c", request(2, 11, 1))
					ended <- true
				}()
				synctest.Wait()
				c.event(p)
				synctest.Wait()
				if got := len(ended) > 0; got != c.ends {
					t.Errorf("the pause has ended: %v, want %v", got, c.ends)
				}
				<-ended
			})
		})
	}
}

// A leader is elected as soon as both followers have timed out, also if the later has the shorter log.
func TestElectionWithUnequalLogs(t *testing.T) {
	for range 20 { // raft draws the timeouts at random
		synctest.Test(t, func(t *testing.T) {
			leader, followers := startServers(t, threeVoters, (*Transport).Handle)
			for followers[0].LastIndex() == followers[1].LastIndex() || leader.LastIndex() < 20 {
				leader.commit(t, 1)
				synctest.Wait()
				if leader.LastIndex() > 1000 {
					t.Fatal("the followers' logs stay equal")
				}
			}
			leader.trans.SetIsolated(true)
			isFollower := func(s *raftServer) bool { return s.State() == raft.Follower }
			for slices.ContainsFunc(followers, isFollower) && !slices.ContainsFunc(followers, (*raftServer).leads) {
				time.Sleep(time.Millisecond)
				synctest.Wait()
			}
			if !slices.ContainsFunc(followers, (*raftServer).leads) {
				t.Error("both followers have timed out, and none leads")
			}
		})
	}
}
