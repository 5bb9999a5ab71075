package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// keepWriting writes to a session, with a pause after each write, until stop is called.
func (s *stage) keepWriting(session *baton.Session, pause, timeout time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var writer sync.WaitGroup
	writer.Go(func() {
		for sleepFor(ctx, pause) == nil {
			call, cancel := context.WithTimeout(ctx, timeout)
			_, err := session.Put(call, "load", nil)
			cancel()
			if err != nil && ctx.Err() == nil {
				s.violation("a write to %s has failed: %v", session.ID(), err)
				return
			}
		}
	})
	return func() {
		cancel()
		writer.Wait()
	}
}

// countNewSessions opens sessions at the node via, and counts them by the names of their owners.
func (s *stage) countNewSessions(prefix string, via *machine, sessions int) map[string]int {
	owned := map[string]int{}
	for i := range sessions {
		session, err := s.other.c.Open(s.c.within(s.serviceTime()), baton.OpenOptions{ID: fmt.Sprint(prefix, i), Node: via.name})
		rig.Must(s.t, err)
		owned[session.Owner().Name]++
	}
	return owned
}

func TestNodeThatLagsGetsNoNewSessions(t *testing.T) {
	sceneOfVoters(t, 3, func(s *stage) {
		slow := s.followers()[0]
		kept := s.openAt("kept", slow, time.Hour)
		defer s.keepWriting(kept, 200*time.Millisecond, callTime)()
		slow.disk.slowDown(500 * time.Millisecond)
		time.Sleep(s.serviceTime())
		if st := s.status(); !hasFault(slow, "behind") || st.Healthy || st.FailureTolerance != 0 {
			t.Errorf("faults %v, healthy %v, failure tolerance %d", slow.running().Faults(), st.Healthy, st.FailureTolerance)
		}
		if owned := s.countNewSessions("during", slow, 8); owned[slow.name] > 0 || kept.Owner().Name != slow.name {
			t.Errorf("%s lags; the new sessions are at %v, and its own at %s", slow.name, owned, kept.Owner().Name)
		}
		slow.disk.slowDown(0)
		s.healthy()
		time.Sleep(time.Second) // the log has the verdict
		if owned := s.countNewSessions("after", slow, 8); owned[slow.name] != 8 {
			t.Errorf("%s keeps up, and the new sessions are at %v", slow.name, owned)
		}
	})
}

func TestNodeThatLagsGetsNoSessionsFromOtherCells(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts two cells")
	}
	sceneOf(t, lightLAN, func(s *stage) {
		leader, slow := s.leader(), s.followers()[0]
		second := s.planCell("b")
		s.startAll(second)
		s.changeCells("balance", s.admin.BalanceCells)
		defer s.keepWriting(s.openAt("", leader, time.Hour), 200*time.Millisecond, callTime)()
		if owned := s.countNewSessions("before", second[0], 80); owned[slow.name] == 0 {
			t.Errorf("%s keeps up, and the new sessions are at %v", slow.name, owned)
		}
		slow.disk.slowDown(500 * time.Millisecond)
		time.Sleep(s.serviceTime())
		if owned := s.countNewSessions("during", second[0], 80); owned[slow.name] > 0 {
			t.Errorf("%s lags, and the new sessions are at %v", slow.name, owned)
		}
	})
}

// The log grows faster than the node's disk can store it, so the node falls ever further behind.
func TestNodeThatIsFarBehindGivesUpItsSessions(t *testing.T) {
	if testing.Short() {
		t.Skip("it writes thousands of entries")
	}
	sceneOfVoters(t, 3, func(s *stage) {
		j := s.placedServiceProbe()
		leader, slow := s.leader(), s.followers()[0]
		observer := s.adminOf(leader) // the slow node's own status would be out of date
		defer func() { _ = observer.Close() }()
		defer s.keepWriting(s.openAt("busy", leader, time.Hour), 5*time.Millisecond, callTime)()
		slow.disk.slowDown(time.Second)
		s.expectService(j, leader)
		for _, n := range s.statusAt(observer).Nodes {
			if (n.State == "fenced") != (n.Name == slow.name) {
				t.Errorf("%s is far behind, and %s is %s", slow.name, n.Name, n.State)
			}
		}
		slow.disk.slowDown(0)
		s.healthy()
	})
}

func TestNoNodeStepsAsideIfAllAreSlow(t *testing.T) {
	if testing.Short() {
		t.Skip("contact.TestVerdictsOnLag has the rule")
	}
	sceneOfVoters(t, 3, func(s *stage) {
		for _, wit := range s.placedServiceProbe().witnesses {
			defer s.keepWriting(wit.session, 200*time.Millisecond, callTime)()
		}
		isBehind := func(f admin.Fault) bool { return f.Code == "behind" }
		for _, syncs := range []time.Duration{300 * time.Millisecond, 500 * time.Millisecond, 900 * time.Millisecond} {
			s.slowDownAll(syncs)
			for range 20 {
				time.Sleep(time.Second)
				for _, n := range s.status().Nodes {
					if slices.ContainsFunc(n.Faults, isBehind) {
						t.Fatalf("all syncs take %v, and %s is behind", syncs, n.Name)
					}
				}
			}
		}
	})
}
