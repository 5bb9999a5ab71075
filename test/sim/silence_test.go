package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/server/incarnation"
	"github.com/baton-cluster/baton/test/rig"
)

// dialFate is what a link does to new connections.
type dialFate uint8

const (
	dialsFollowLink dialFate = iota
	dialsAccepted            // across a cut too, as the kernel of a stalled process does
	dialsDropped             // as by a firewall or a full backlog
)

func (n *network) dialFate(from, to string) dialFate {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.links[[2]string{from, to}]; l != nil && !n.down[from] && !n.down[to] {
		return l.dials
	}
	return dialsFollowLink
}

// shapeAround changes the links between m and the other machines.
func (w *world) shapeAround(m *machine, in, out func(*link)) {
	for _, o := range w.machines {
		if o != m {
			w.net.shape(o.ip, m.ip, in)
			w.net.shape(m.ip, o.ip, out)
		}
	}
}

func cutLink(l *link)  { l.cut = true }
func keepLink(*link)   {}
func mendLink(l *link) { l.cut = false }

// stall makes a link lead to a process that does not run: its kernel accepts connections, and nothing else happens.
func stall(l *link) {
	l.cut = true
	l.dials = dialsAccepted
}

// falseSilence makes a live machine silent. Its clients reach it all the while, and its messages to the other nodes
// pause for about a lease, again and again. So fences and elections race with its return.
func (n *nemesis) falseSilence() (end func()) {
	m := n.machine()
	n.w.note("%s accepts no connection of a node, and its messages pause", m.name)
	n.w.shapeAround(m, func(l *link) { l.dials = dialsDropped }, keepLink)
	for range 3 {
		n.w.shapeAround(m, keepLink, cutLink)
		time.Sleep(100*time.Millisecond + time.Duration(n.rng.Int64N(int64(250*time.Millisecond))))
		n.w.shapeAround(m, keepLink, mendLink)
		time.Sleep(200 * time.Millisecond)
	}
	return func() { n.w.shapeAround(m, func(l *link) { l.dials = dialsFollowLink }, keepLink) }
}

// quietScene is a scene whose workers are no longer new. Its wall clocks agree, because a new leader would otherwise wait
// for the clock of the lost voter.
func quietScene(t *testing.T, play func(s *stage)) {
	setClocks := func(w *world) {
		for _, m := range w.machines {
			m.clock.wall = 0
		}
	}
	preparedScene(t, 1, grades["whole"], setClocks, func(s *stage) {
		time.Sleep(2 * time.Second)
		play(s)
	})
}

func TestLostMachineIsReplacedQuickly(t *testing.T) {
	const quickly = 400 * time.Millisecond
	quietScene(t, func(s *stage) {
		for _, c := range []struct {
			name    string
			leads   bool
			in, out func(*link)
			within  time.Duration
		}{
			{"follower", false, cutLink, cutLink, quickly},
			{"follower-that-only-hears", false, keepLink, cutLink, quickly},
			{"leader", true, cutLink, cutLink, quickly},
			{"leader-that-only-hears", true, keepLink, cutLink, quickly},
			{"leader-that-only-sends", true, cutLink, keepLink, 3 * time.Second}, // its renewals arrive, so silence fences nothing
		} {
			lost := s.followers()[0]
			if c.leads {
				lost = s.leader()
			}
			session := s.openAt(c.name, lost, time.Hour)
			time.Sleep(2 * time.Second) // the client has a standby
			s.shapeAround(lost, c.in, c.out)
			took := s.bump(session)
			s.t.Logf("%s: served again after %v", c.name, took)
			if took > c.within || session.Owner().Name == lost.name {
				s.t.Errorf("%s: served by %s after %v", c.name, session.Owner().Name, took)
			}
			v, err := session.Get(s.c.within(callTime), counterKey)
			rig.Must(s.t, err)
			if string(v.Value) != "2" {
				s.t.Errorf("%s: the counter is %q after two calls", c.name, v.Value)
			}
			s.net.heal()
			s.healthy()
		}
	})
}

// A hung process is reported by no supervisor, and its machine accepts connections. With a long lease, gossip reports it
// before the voters' promises end.
func TestGossipReportsAHungNode(t *testing.T) {
	g := lightLAN
	g.leases = []time.Duration{lease.TMax}
	gradedSceneOfVoters(t, g, 3, func(s *stage) {
		lost := s.followers()[0]
		session := s.openAt("s", lost, time.Hour)
		time.Sleep(2 * lease.TMax) // a new incarnation is fenced only when it has had time to renew its lease
		s.shapeAround(lost, stall, cutLink)
		s.bump(session)
		s.expectCount(session, "2")
		if session.Owner().Name == lost.name || !strings.Contains(s.story(), `why="dead by gossip`) {
			t.Errorf("want a failover for the reason \"dead by gossip\"; %s owns the session", session.Owner().Name)
		}
		s.net.heal()
	})
}

func TestOnlyIdleWorkersTakeLongLeases(t *testing.T) {
	const shortLease = 250 * time.Millisecond
	quietScene(t, func(s *stage) {
		followers := s.followers()
		idle, busy := followers[0], followers[1]
		session := s.openAt("", busy, time.Hour)
		before := s.status()
		leaseOf := func(m *machine) time.Duration { return time.Duration(s.find(m).LeaseLeftUS) * time.Microsecond }

		time.Sleep(incarnation.IdleAfter + time.Second)
		if leaseOf(idle) <= shortLease || leaseOf(busy) > shortLease {
			s.t.Errorf("the idle worker's lease has %v left, and that of a worker with a client %v", leaseOf(idle), leaseOf(busy))
		}
		rig.Must(s.t, s.moveTo(session, idle))
		time.Sleep(2 * time.Second)
		if after := s.status(); after.Detection.Fences != before.Detection.Fences {
			s.t.Error("a change of the lease's length has caused a fence")
		}
		s.shapeAround(idle, cutLink, cutLink)
		if took := s.bump(session); took > 400*time.Millisecond {
			s.t.Errorf("the session of a worker that had been idle was served again after %v", took)
		}
		s.net.heal()
		s.healthy()
	})
}

// Raft's own timeouts would take two to six seconds.
func TestHungLeaderIsReplacedWithinASecond(t *testing.T) {
	quietScene(t, func(s *stage) {
		for range 3 {
			hung := s.leader()
			session := s.openAt("", s.followers()[0], time.Hour)
			s.shapeAround(hung, stall, cutLink)
			if took := s.bump(session); took > 1100*time.Millisecond {
				s.t.Errorf("a write waited %v for the next leader", took)
			}
			s.net.heal()
			s.healthy()
		}
		if !strings.Contains(s.story(), `"no longer leading"`) {
			s.t.Error("no leader has logged its end")
		}
	})
}

// In each of these cases a node misses messages for more than a lease, but a majority has no reason to act.
func TestNoFenceOrElectionWithoutALoss(t *testing.T) {
	quietScene(t, func(s *stage) {
		leader := s.leader()
		followers := s.followers()
		cutFromLeader := func(m *machine) func() {
			return func() {
				s.net.shape(m.ip, leader.ip, cutLink)
				s.net.shape(leader.ip, m.ip, cutLink)
			}
		}
		before := s.status()
		for _, c := range []struct {
			name  string
			lasts time.Duration
			begin func()
		}{
			{"a follower stalls", 700 * time.Millisecond, func() { s.shapeAround(followers[0], stall, cutLink) }},
			{"the leader stalls", 600 * time.Millisecond, func() { s.shapeAround(leader, stall, cutLink) }},
			{"one follower finds the leader silent", 700 * time.Millisecond, cutFromLeader(followers[0])},
			{"the other follower finds the leader silent", 700 * time.Millisecond, cutFromLeader(followers[1])},
			{"a firewall drops new connections", 3 * time.Second, func() {
				s.shapeAround(leader, func(l *link) { l.dials = dialsDropped }, func(l *link) { l.dials = dialsDropped })
			}},
		} {
			c.begin()
			time.Sleep(c.lasts)
			s.net.heal()
			time.Sleep(3 * time.Second)
			if after := s.status(); after.Term != before.Term || after.Detection.Fences != before.Detection.Fences {
				s.t.Fatalf(
					"%s: term %d after %d, %d fences",
					c.name,
					after.Term,
					before.Term,
					after.Detection.Fences-before.Detection.Fences,
				)
			}
		}
	})
}
