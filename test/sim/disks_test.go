package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/test/rig"
)

// goesOnWithin is the bound on what a bad disk of one server costs the others, in
// virtual time.
const goesOnWithin = 5 * time.Second

// TestBadDiskOfOneServer: the log or the vote of the leader or of a follower hangs,
// fails or is full, while sessions of all nodes are written to. Those of the other
// nodes go on at once or within the bound, and so do those of the node itself,
// elsewhere; the node says what is wrong, and stops where that does not pass.
// With -short it breaks only the leader's log and a follower's vote.
func TestBadDiskOfOneServer(t *testing.T) {
	scene(t, func(s *stage) {
		for _, who := range []string{"leader", "follower"} {
			for _, p := range []part{partLog, partVote} {
				if testing.Short() && (who == "leader") != (p == partLog) {
					continue
				}
				for what, err := range map[string]error{"hangs": nil, "fails": errors.New("input/output error"), "is full": syscall.ENOSPC} {
					ill := s.leader()
					if who == "follower" {
						ill = s.followers()[0]
					}
					s.badDisk(
						fmt.Sprintf("the %s of the %s, %s, %s", map[part]string{partLog: "log", partVote: "vote"}[p], who, ill.name, what),
						ill,
						p,
						err,
					)
				}
			}
		}
	})
}

func (s *stage) badDisk(story string, ill *machine, p part, err error) {
	var sessions []*baton.Session
	for _, m := range s.machines {
		sessions = append(sessions, s.openAt("s-"+m.name+"-"+story, m, time.Hour))
	}
	time.Sleep(lease.VoterWait + time.Second) // votes may have moved: until then no fence is possible
	s.note("%s", story)
	ill.disk.breakPart(p, err, err == nil)
	broken := time.Now()
	var worst time.Duration
	for time.Since(broken) < 2*goesOnWithin {
		for i, session := range sessions {
			took := s.bump(session)
			if took > time.Second {
				s.note("a write to the session of %s took %v", s.machines[i].name, took)
			}
			worst = max(worst, took)
		}
		time.Sleep(100 * time.Millisecond)
	}
	if worst > goesOnWithin {
		s.violation("%s: a write took %v", story, worst)
	}
	fell, why := ill.fallen()
	for limit := time.Now().Add(patience); !fell && time.Now().Before(limit); fell, why = ill.fallen() {
		time.Sleep(time.Second)
	}
	if !fell || why == nil {
		s.violation("%s: it has not stopped, or not said why: %v, %v", story, fell, why)
	}
	s.t.Logf("%s: the slowest write took %v; it stopped: %v", story, worst, why)
	ill.end()
	ill.boot()
	s.healthy()
}

// TestSharedStallCostsNoSessions: the storage under two or all of three voters stalls, in use or idle, and recovers for one after the other.
// No node can do better than another, so all wait, and say that they are not ready.
func TestSharedStallCostsNoSessions(t *testing.T) {
	for _, stalled := range []int{2, 3} {
		sceneOfVoters(t, 3, func(s *stage) {
			nodes := s.byRole()[:stalled]
			session := s.openAt("s", nodes[stalled-1], time.Hour)
			for _, isInUse := range []bool{true, false} {
				before := s.status()
				if isInUse && stalled > 2 { // this follower lacks the last commit
					nodes[1].disk.break_(nil, true)
					s.bump(session)
				}
				for _, m := range nodes {
					m.disk.break_(nil, true)
				}
				var write sync.WaitGroup
				if isInUse {
					write.Go(func() { s.bump(session) })
				}
				time.Sleep(15 * time.Second)
				for _, m := range nodes {
					isStalled := func(f admin.Fault) bool { return f.Code == "disk_stalled" }
					if node := m.running(); node == nil || !slices.ContainsFunc(node.Faults(), isStalled) {
						s.t.Fatalf("%s has stopped, or does not report its disk", m.name)
					}
				}
				for _, m := range nodes {
					m.disk.repair()
					time.Sleep(1200 * time.Millisecond)
				}
				write.Wait()
				s.bump(session)
				time.Sleep(goesOnWithin)
				if after := s.status(); !after.Healthy || !maps.Equal(incarnationsOf(before), incarnationsOf(after)) {
					s.t.Errorf(
						"%d disks, in use %v: a node has lost its sessions, or these are wrong: %q",
						stalled,
						isInUse,
						after.Troubles(0),
					)
				}
			}
			s.expectCount(session, fmt.Sprint(2+stalled))
		})
	}
}

func incarnationsOf(st admin.Status) map[string]uint64 {
	byName := map[string]uint64{}
	for _, n := range st.Nodes {
		byName[n.Name] = n.Incarnation
	}
	return byName
}

// TestDiskFailsDuringWriteBack: the database is the first to meet a failed disk. The node stops and says why,
// and its session goes on at another node.
func TestDiskFailsDuringWriteBack(t *testing.T) {
	scene(t, func(s *stage) {
		ill := s.followers()[0]
		session := s.openAt("s", ill, time.Hour)
		ill.disk.failNextWriteBack(syscall.EIO)
		for key := range 64 { // twice what a database of the simulation may keep in memory
			_, err := session.Put(s.t.Context(), fmt.Sprint(key), make([]byte, 8<<10))
			rig.Must(s.t, err)
		}
		time.Sleep(goesOnWithin)
		if fell, why := ill.fallen(); !fell || !strings.Contains(fmt.Sprint(why), syscall.EIO.Error()) {
			s.violation("%s has not stopped, or not said why: %v, %v", ill.name, fell, why)
		}
		s.bump(session)
		ill.end()
		ill.boot()
		s.healthy()
	})
}

// TestSlowDiskOfTheLeader: the syncs of the leader's disk take half a second each, which
// is too short for a fault. All writes of the cluster wait for them, until another server
// leads. Where all disks are as slow, none is better, and the leader stays.
func TestSlowDiskOfTheLeader(t *testing.T) {
	scene(t, func(s *stage) {
		session := s.openAt("s", s.followers()[0], time.Hour)
		write := func(d time.Duration) (last time.Duration) {
			for until := time.Now().Add(d); time.Now().Before(until); time.Sleep(100 * time.Millisecond) {
				last = s.bump(session)
			}
			return last
		}
		const slow, phase = 500 * time.Millisecond, 20 * time.Second
		for _, m := range s.machines {
			m.disk.slowDown(slow)
		}
		leader := s.leader()
		write(phase)
		if now := s.leader(); now != leader {
			s.violation("all disks are slow, and %s leads instead of %s", now.name, leader.name)
		}
		for _, m := range s.machines {
			if m != leader {
				m.disk.slowDown(0)
			}
		}
		s.note("the disk of %s, which leads, is slow", leader.name)
		if took := write(3 * phase); took >= slow {
			s.violation("a write still takes %v", took)
		}
		if s.leader() == leader {
			s.violation("%s still leads", leader.name)
		}
	})
}

// TestRottenNodeJoinsAnew: a node does not start on rot, and comes back as a new server.
func TestRottenNodeJoinsAnew(t *testing.T) {
	scene(t, func(s *stage) {
		m := s.followers()[0]
		former := m.running().ID()
		for m.stop(false); !m.disk.mustNotice(); {
			m.disk.rot()
		}
		m.boot()
		s.healthy()
		if m.running().ID() == former {
			s.violation("%s has started on rot", m.name)
		}
	})
}

// TestAnswersOutliveTheLeadersDisk: the leader's log hangs in its syncs, and only one
// follower hears of it. Then the power of the leader fails, that follower is cut off,
// and the leader comes back without what it had not synced: what was answered is there.
func TestAnswersOutliveTheLeadersDisk(t *testing.T) {
	scene(t, func(s *stage) {
		for round := range 6 {
			leader := s.leader()
			followers := s.followers()
			knows, lacks := followers[0], followers[1]
			session := s.openAt(fmt.Sprint("s-", round), leader, time.Hour)
			s.isolate(lacks)
			leader.disk.hangSyncs()
			_, err := session.Call(s.c.within(300*time.Millisecond), "bump", nil)
			s.note("%s hangs, %s is cut off: %v", leader.name, lacks.name, err)
			leader.stop(false)
			s.net.heal()
			s.isolate(knows)
			leader.boot()
			v, readErr := session.Get(s.c.within(patience), counterKey)
			rig.Must(s.t, readErr)
			if n := string(v.Value); n != "1" && n != "2" || n == "1" && err == nil {
				s.violation("round %d: the counter is %q, after the second write was answered with %v", round, n, err)
			}
			s.net.heal()
			s.healthy()
		}
	})
}

// isolate cuts a machine off from the others, though not from clients.
func (s *stage) isolate(m *machine) {
	for _, o := range s.machines {
		if o != m {
			s.net.shape(o.ip, m.ip, func(l *link) { l.cut = true })
			s.net.shape(m.ip, o.ip, func(l *link) { l.cut = true })
		}
	}
}
