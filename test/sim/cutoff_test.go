package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// expectService fails the test unless all witnesses are served through via for twice the documented time.
func (s *stage) expectService(j *serviceProbe, via *machine) {
	s.t.Helper()
	s.expectServiceOn(j, pathsVia(via))
}

func (s *stage) expectServiceOn(j *serviceProbe, paths []writePath) {
	s.t.Helper()
	failures, longest := j.demandService(paths, 2*s.serviceTime())
	for _, failure := range failures {
		s.t.Error(failure)
	}
	s.t.Logf("the longest wait was %v", longest)
}

// brokenLinkNoticedWithin is the documented time that a back end's call waits longer if it needs a broken link between two
// followers.
const brokenLinkNoticedWithin = 10 * time.Second

func (s *stage) placedServiceProbe() *serviceProbe {
	j := s.newServiceProbe(s.c)
	rig.Must(s.t, j.place(s.admin))
	return j
}

func hasFault(m *machine, code string) bool {
	return slices.ContainsFunc(m.running().Faults(), func(f admin.Fault) bool { return f.Code == code })
}

// An owner that only the leader has lost still gets the promises of the other voter, and answers reads under its lease.
// If the leader fenced it before those promises had expired, the reader at the owner would miss writes of the next owner.
func TestOwnerThatOnlyTheLeaderLostReadsNothingStale(t *testing.T) {
	sceneOfVoters(t, 3, func(s *stage) {
		j := s.newServiceProbe(s.c)
		for round := range 12 {
			rig.Must(t, j.place(s.admin))
			time.Sleep(2 * time.Second) // a new incarnation is fenced only when it has had time to renew its lease
			// The outcome depends on the owner's clock, and on when between two renewals the link breaks.
			time.Sleep(time.Duration(round) * 11 * time.Millisecond)
			s.failOverUnderAReader(j, s.followers()[round%2])
			s.net.heal()
			s.healthy()
		}
	})
}

// failOverUnderAReader cuts the link between the leader and owner. It writes to owner's witness as soon as another node
// serves it, while a reader stays at owner.
func (s *stage) failOverUnderAReader(j *serviceProbe, owner *machine) {
	leader, wit := s.leader(), j.witnesses[slices.Index(s.machines, owner)]
	s.net.shape(leader.ip, owner.ip, func(l *link) { l.cut = true })
	s.net.shape(owner.ip, leader.ip, func(l *link) { l.cut = true })
	ctx, cancel := context.WithTimeout(context.Background(), s.serviceTime())
	var reader sync.WaitGroup
	reader.Go(func() { j.readAtHome(ctx, wit) })
	defer reader.Wait()
	defer cancel()

	backEnd := pathsVia(leader)[1]
	for backEnd.write(s.c.within(20*time.Millisecond), wit) != nil {
		if sleepFor(ctx, time.Millisecond) != nil {
			s.t.Fatal("the session took no write")
		}
	}
	time.Sleep(time.Second) // the reader goes on until the old owner's lease has expired
}

// A path that drops large packets lets the leader's heartbeats through, but not its entries.
func TestNodeThatGetsOnlyHeartbeats(t *testing.T) {
	sceneOfVoters(t, 3, func(s *stage) {
		j := s.placedServiceProbe()
		leader, victim := s.leader(), s.followers()[0]
		observer := s.adminOf(leader)
		defer func() { _ = observer.Close() }()
		before := s.statusAt(observer)
		s.net.shape(leader.ip, victim.ip, func(l *link) { l.segmentBytesMax = 2000 })
		_, err := j.witnesses[0].session.Put(s.c.within(patience), "large", make([]byte, 10_000))
		rig.Must(t, err)
		s.expectService(j, leader)
		fenced := listFenced(before, s.statusAt(observer))
		if !slices.Equal(fenced, []string{victim.name}) || !hasFault(victim, "cut_off") {
			t.Errorf("%v were fenced, and %s has the faults %v", fenced, victim.name, victim.running().Faults())
		}
		s.net.heal()
		s.healthy()
	})
}

func TestSlowDiskCutsNobodyOff(t *testing.T) {
	sceneOfVoters(t, 3, func(s *stage) {
		j := s.placedServiceProbe()
		before := s.status()
		for _, m := range s.byRole()[1:] {
			// Until the leader finds a follower slow, it sends an append for each entry, and each takes a sync. Their number
			// varies, and all must take less than the 4 s at which a replica loses its sessions. So the first step is just
			// slow enough to be noticed. From then on an append may take two syncs.
			for _, sync := range []time.Duration{400 * time.Millisecond, 900 * time.Millisecond} {
				m.disk.slowDown(sync)
				s.expectService(j, s.named(before.Leader))
			}
			m.disk.slowDown(0)
		}
		if fenced := listFenced(before, s.status()); len(fenced) > 0 {
			t.Errorf("%v were fenced", fenced)
		}
	})
}

// The node that nobody can dial may win the first election, before any worker has registered.
func TestClusterStartsWithAClosedPort(t *testing.T) {
	sceneOfVoters(t, 3, func(s *stage) {
		j := s.placedServiceProbe()
		voters := s.byRole()[:3]
		closed := voters[0] // its log is the longest
		for _, m := range s.machines {
			m.stop(false)
		}
		s.block(blockage{node: closed, dir: inbound, ports: bothPorts})
		s.net.shape(voters[1].ip, voters[2].ip, cutLink) // so that they elect nobody else
		for _, m := range s.machines {
			m.boot()
		}
		time.Sleep(10 * time.Second)
		s.net.shape(voters[1].ip, voters[2].ip, mendLink)
		s.startAll(voters[1:])
		s.expectService(j, voters[1])
	})
}

// In a ring, each voter can dial only the next. No leader would be better than the present one, so it stays.
func TestLeaderStaysWithoutABetterOne(t *testing.T) {
	sceneOfVoters(t, 3, func(s *stage) {
		voters := s.byRole()[:3]
		rules := map[dial]bool{}
		for i, m := range voters {
			rules[dial{voters[(i+1)%3].ip, m.mgmt()}] = true
		}
		s.net.setRules(rules)
		observer := s.adminOf(voters[0])
		defer func() { _ = observer.Close() }()
		time.Sleep(15 * time.Second)
		before := s.statusAt(observer)
		time.Sleep(30 * time.Second)
		if after := s.statusAt(observer); after.Term != before.Term {
			t.Errorf("term %d after %d", after.Term, before.Term)
		}
	})
}

// Of five voters, one is down, and two of the others cannot dial the leader. They are no majority by themselves, and
// neither is the leader with the third.
func TestLeaderWithTooFewCallersIsReplaced(t *testing.T) {
	sceneOfVoters(t, 5, func(s *stage) {
		j := s.placedServiceProbe()
		m := s.byRole()
		m[4].stop(false)
		time.Sleep(2 * time.Second)
		before := s.status()
		s.net.setRules(map[dial]bool{{m[1].ip, m[0].mgmt()}: true, {m[2].ip, m[0].mgmt()}: true})
		// After the election the former leader is a follower that the back end's node cannot dial. It may still own its
		// witness, and that of the voter that is down.
		paths := pathsVia(m[1])
		callDirectly := paths[1].write
		paths[1].write = func(ctx context.Context, wit witness) error {
			if wit.home == m[0] || wit.home == m[4] {
				ctx = s.c.within(s.serviceTime() + brokenLinkNoticedWithin)
			}
			return callDirectly(ctx, wit)
		}
		s.expectServiceOn(j, paths)
		observer := s.adminOf(m[3])
		defer func() { _ = observer.Close() }()
		after := s.statusAt(observer)
		fenced := listFenced(before, after)
		if after.Leader == m[0].name || slices.Contains(fenced, m[1].name) || slices.Contains(fenced, m[2].name) {
			t.Errorf("%s leads, and %v were fenced", after.Leader, fenced)
		}
	})
}

// TestCutOffNodeServesNoRevokedClient: a revocation cannot reach the node, but the node's clients can.
func TestCutOffNodeServesNoRevokedClient(t *testing.T) {
	for _, dir := range directions {
		t.Run(fmt.Sprint("direction=", dir), func(t *testing.T) {
			sceneOfVoters(t, 3, func(s *stage) {
				leader, victim := s.leader(), s.followers()[0]
				revoker := s.adminOf(leader)
				defer func() { _ = revoker.Close() }()
				stays := s.dialVia(2, victim, true)
				defer func() { _ = stays.Close() }()
				owned := s.openAt("owned", victim, time.Hour)
				attached, err := stays.Resume(s.c.within(patience), "owned", owned.Secret())
				rig.Must(t, err)

				s.block(blockage{node: victim, dir: dir, ports: mgmtPort})
				ends := time.After(s.serviceTime())
				_, err = revoker.ReplaceSecret(s.c.within(patience), admin.ReplaceSecretRequest{Session: "owned"})
				rig.Must(t, err)
				<-ends
				if v, err := attached.Get(s.c.within(callTime), counterKey); err == nil {
					t.Errorf("an attached client reads %q", v.Value)
				}
				if _, err := stays.Resume(s.c.within(callTime), "owned", owned.Secret()); err == nil {
					t.Error("a new client attaches with the former secret")
				}
			})
		})
	}
}

// TestTunnel: while the owner's user port is closed, a relay carries large values through the
// management port, also in a move. Afterwards relays use the user port again.
func TestTunnel(t *testing.T) {
	scene(t, func(s *stage) {
		owner, other := s.followers()[0], s.leader()
		session := s.openAt("tunnelled", owner, time.Hour)
		s.block(blockage{node: owner, dir: inbound, ports: userPort})
		value := bytes.Repeat([]byte("0123456789"), wire.ValueBytesMax/20)
		checkValue := func() {
			t.Helper()
			_, err := session.Put(s.c.within(patience), "large", value)
			rig.Must(t, err)
			got, err := session.Get(s.c.within(patience), "large")
			rig.Must(t, err)
			if !bytes.Equal(got.Value, value) {
				t.Errorf("%d bytes were stored, and %d others read", len(value), len(got.Value))
			}
		}
		checkValue()
		if session.Owner().Name != owner.name {
			t.Errorf("%s owns the session", session.Owner().Name)
		}
		rig.Must(t, s.moveTo(session, other))
		checkValue()
		s.net.heal()
		s.healthy() // no link is listed as broken
	})
}

// Two followers cannot connect to each other, and both keep their sessions. The calls of a back end on one of them reach
// the sessions of the other through the leader.
func TestBackEndBehindABrokenLink(t *testing.T) {
	for _, newOnly := range []bool{false, true} {
		t.Run(fmt.Sprint("newOnly=", newOnly), func(t *testing.T) {
			sceneOfVoters(t, 3, func(s *stage) {
				j := s.placedServiceProbe()
				caller, owner := s.followers()[0], s.followers()[1]
				before := s.status()
				s.block(blockage{node: caller, other: owner, dir: bothWays, ports: bothPorts, newOnly: newOnly})
				if newOnly { // no connection is open, as when one of the nodes has just joined
					s.net.resetStreams(caller.ip, owner.ip)
				}
				backEnd, wit := pathsVia(caller)[1], j.witnesses[slices.Index(s.machines, owner)]
				rig.Must(t, backEnd.write(s.c.within(s.serviceTime()+brokenLinkNoticedWithin), wit))
				s.expectService(j, caller)
				s.net.heal()
				s.healthy()
				if fenced := listFenced(before, s.status()); len(fenced) > 0 {
					t.Errorf("%v were fenced", fenced)
				}
			})
		})
	}
}

// The pushes of a node whose user port is closed still reach its clients. That is no sign that their calls arrive.
func TestClientLeavesANodeThatOnlySends(t *testing.T) {
	scene(t, func(s *stage) {
		owner, other := s.followers()[0], s.leader()
		direct := s.openAt("pushing", owner, time.Hour)
		behindRelay := s.dialVia(2, other, true)
		defer func() { _ = behindRelay.Close() }()
		relayed, err := behindRelay.Resume(s.c.within(patience), "pushing", direct.Secret())
		rig.Must(t, err)
		s.block(blockage{node: owner, dir: inbound, ports: userPort})
		s.other.run(func(rng *rand.Rand) {
			for s.other.rest(rng, 50*time.Millisecond) {
				_, _ = other.running().Call(s.other.ctx, "pushing", "bump", nil) // only its push matters
			}
		})
		var calls sync.WaitGroup
		for name, session := range map[string]*baton.Session{"direct": direct, "relayed": relayed} {
			session.OnPush(func(baton.Push) {})
			calls.Go(func() {
				if _, err := session.Put(s.c.within(3*time.Second), name, nil); err != nil {
					t.Errorf("the %s client: %v", name, err)
				}
			})
		}
		calls.Wait()
	})
}

// A node of one cell cannot dial a node of another cell, and the other way round.
func TestBrokenLinkBetweenCellsFencesNobody(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		second := s.planCell("b")
		s.startAll(second)
		s.changeCells("balance", s.admin.BalanceCells)
		j := s.newServiceProbe(s.c)
		before := s.status()
		leaders := []*machine{s.named(before.Cells[0].Leader), s.named(before.Cells[1].Leader)}
		s.block(blockage{node: leaders[0], other: leaders[1], dir: bothWays, ports: bothPorts})
		via := s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return !slices.Contains(leaders, m) })]
		s.expectService(j, via)
		s.net.heal()
		s.healthy()
		if fenced := listFenced(before, s.status()); len(fenced) > 0 {
			t.Errorf("%v were fenced", fenced)
		}
	})
}

// Each message to and from the leader takes 3 s. Until a new leader is elected, the other nodes send their clients
// away. A client that then tries the slow node must not stay with it.
func TestServiceBesideSlowLeader(t *testing.T) {
	g := lightLAN
	g.profiles = []string{"wan"}
	g.leases = []time.Duration{time.Second}
	gradedSceneOfVoters(t, g, 3, func(s *stage) {
		j := s.newServiceProbe(s.c)
		for range 10 {
			rig.Must(t, j.place(s.admin))
			leader, follower := s.leader(), s.followers()[0]
			release := newNemesis(s.world, nil).hold(leader)
			failures, _ := j.demandService(pathsVia(follower), s.serviceTime())
			for _, failure := range failures {
				t.Error(failure)
			}
			release()
			s.healthy()
		}
	})
}

// P11 for a client whose streams are relayed. The working nodes cannot answer it while they relay to an owner that is cut
// off, and that owner refuses it at once. The client must not conclude that only the owner is alive.
func TestRelayedClientLeavesANodeThatRefuses(t *testing.T) {
	for name, scheme := range map[string]string{"QUIC": "", "WebSocket": "http://"} {
		t.Run(name, func(t *testing.T) {
			scene(t, func(s *stage) {
				owner := s.followers()[0]
				cfg := baton.ClientConfig{RelayOnly: true, PKI: s.pki(), Network: s.host(s.c.ip(2)), Clock: clock{start: s.start, rate: 1}}
				for _, m := range s.machines {
					cfg.Addrs = append(cfg.Addrs, scheme+m.user())
				}
				c, err := baton.Dial(s.c.within(patience), cfg)
				rig.Must(t, err)
				defer func() { _ = c.Close() }()
				var sessions []*baton.Session
				for i := range 12 {
					sessions = append(sessions, s.openAt(fmt.Sprint("s", i), owner, time.Hour))
				}
				time.Sleep(3 * time.Second)
				for _, m := range s.machines {
					s.net.shape(m.ip, owner.ip, func(l *link) { l.cut = m != owner })
				}
				ctx, began := s.c.within(s.serviceTime()), time.Now()
				var calls sync.WaitGroup
				calls.Go(func() { _, _ = sessions[0].Put(ctx, "key", nil) }) // the owner notices that its log does not answer
				time.Sleep(time.Second)                                      // the relayed attempts time out just before the fence
				for _, session := range sessions {
					calls.Go(func() {
						if _, err := c.Resume(ctx, session.ID(), session.Secret()); err != nil {
							t.Errorf("%s: %v", session.ID(), err)
						}
					})
				}
				calls.Wait()
				t.Logf("the last session was served %v after the cut", time.Since(began))
			})
		})
	}
}

// A relay that hears no other node cannot know that it is the one that is cut off. It must send its clients away all the
// same, and before its connection to the owner times out, which takes all the time that P11 allows.
func TestIsolatedRelaySendsItsClientsAway(t *testing.T) {
	scene(t, func(s *stage) {
		relays := s.followers()
		c, err := baton.Dial(s.c.within(patience), baton.ClientConfig{
			Addrs: []string{relays[0].user(), relays[1].user()}, RelayOnly: true,
			PKI: s.pki(), Network: s.host(s.c.ip(2)), Clock: clock{start: s.start, rate: 1},
		})
		rig.Must(t, err)
		defer func() { _ = c.Close() }()
		session, err := c.Resume(s.c.within(patience), "s", s.openAt("s", s.leader(), time.Hour).Secret())
		rig.Must(t, err)
		for _, relay := range relays { // the client has chosen one of them
			for _, m := range s.machines {
				s.net.shape(m.ip, relay.ip, func(l *link) { l.cut = m != relay })
			}
			began := time.Now()
			_, err := session.Put(s.c.within(4*time.Second), "key", nil)
			rig.Must(t, err)
			t.Logf("without %s, a write took %v", relay.name, time.Since(began))
			s.net.heal()
			s.healthy()
		}
	})
}
