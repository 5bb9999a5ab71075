package sim

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// deploy restarts a machine with another build; nil is the first build.
func (s *stage) deploy(m *machine, build func(*handlers.Mux)) {
	m.stop(true)
	m.build = build
	time.Sleep(5 * time.Second)
	m.boot()
	s.healthy()
}

// secondVersion returns a build whose upgrade adds 1000 to the counter. The upgrade fails while broken is set.
func secondVersion(broken *atomic.Bool) func(*handlers.Mux) {
	return func(mux *handlers.Mux) {
		mux.SetStateVersion(2, func(tx *handlers.Tx, from uint32) error {
			time.Sleep(100 * time.Millisecond) // requests arrive meanwhile
			if _, err := tx.Incr(counterKey, 1000); err != nil || from != 0 || broken.Load() {
				return errors.New("cannot convert")
			}
			return nil
		})
	}
}

func (s *stage) moveTo(session *baton.Session, m *machine) error {
	_, err := s.admin.Migrate(s.c.within(patience), admin.MigrateRequest{Session: session.ID(), To: m.name})
	return err
}

func (s *stage) expectCount(session *baton.Session, want string) {
	s.t.Helper()
	if v, err := session.Get(s.c.within(patience), counterKey); err != nil || string(v.Value) != want {
		s.t.Errorf("%s counts %q, want %s: %v", session.ID(), v.Value, want, err)
	}
}

// TestCanaryIsRolledBack: the sessions that a canary has upgraded wait for its build to return, with
// their alarms. The idle session that it owned but never served goes back to the older nodes.
func TestCanaryIsRolledBack(t *testing.T) {
	scene(t, func(s *stage) {
		canary, newer := s.followers()[0], secondVersion(new(atomic.Bool))
		s.deploy(canary, newer)
		served, idle := s.openAt("served", s.leader(), time.Hour), s.leave("idle", time.Hour)
		rig.Must(t, s.moveTo(idle, canary))
		rig.Must(t, s.moveTo(served, canary))
		s.expectCount(served, "1001")
		for range alarmOf - 1001%alarmOf { // the last call sets an alarm
			s.bump(served)
		}
		if err := s.moveTo(served, s.leader()); !errors.Is(err, baton.ErrStateTooNew) {
			t.Errorf("a move to an older node: %v", err)
		}

		s.deploy(canary, nil)
		time.Sleep(time.Minute)
		if _, err := s.other.c.Resume(s.other.within(patience), "served", served.Secret()); !errors.Is(err, baton.ErrStateTooNew) {
			t.Errorf("resumed without a newer node: %v", err)
		}
		if _, err := served.Call(s.c.within(patience), "bump", nil); !errors.Is(err, baton.ErrStateTooNew) {
			t.Errorf("called without a newer node: %v", err)
		}
		if n := s.status().Sessions.Unreadable; n != 1 {
			t.Errorf("%d sessions are unreadable", n)
		}
		s.expectCount(s.again(idle), "1")

		s.deploy(canary, newer)
		time.Sleep(5 * time.Second)
		served = s.again(served)
		s.expectCount(served, "1008")
		if left, err := served.Query(s.c.within(patience), "alarms", nil); err != nil || len(left.Payload) > 0 {
			t.Errorf("alarms that have not run: %q, %v", left.Payload, err)
		}
	})
}

// TestUnreadableSessionIsClosed: that needs no owner, neither for an operator nor for a node.
func TestUnreadableSessionIsClosed(t *testing.T) {
	scene(t, func(s *stage) {
		canary := s.followers()[0]
		s.deploy(canary, secondVersion(new(atomic.Bool)))
		s.openAt("a", canary, time.Hour)
		s.openAt("b", canary, time.Hour)
		s.deploy(canary, nil)
		if n := s.status().Sessions.Unreadable; n != 2 {
			t.Fatalf("%d sessions are unreadable", n)
		}
		rig.Must(t, s.admin.CloseSession(s.c.within(patience), admin.SessionAct{ID: "a"}))
		rig.Must(t, canary.node.CloseSession(s.c.within(patience), "b"))
		time.Sleep(time.Second)
		if got := s.status().Sessions; got.Total != 0 || got.Unreadable != 0 {
			t.Errorf("the sessions are %+v", got)
		}
	})
}

// TestFailedUpgradeIsRetried: until the hook succeeds no handler sees the old state.
func TestFailedUpgradeIsRetried(t *testing.T) {
	scene(t, func(s *stage) {
		var broken atomic.Bool
		broken.Store(true)
		canary := s.followers()[0]
		s.deploy(canary, secondVersion(&broken))
		session, idle := s.openAt("s", s.leader(), time.Hour), s.leave("idle", time.Hour)
		rig.Must(t, s.moveTo(idle, canary))
		rig.Must(t, s.moveTo(session, canary))
		_, read := session.Get(s.c.within(patience), counterKey)
		_, call := session.Call(s.c.within(patience), "bump", nil)
		_, nodeQuery := s.leader().node.Query(s.c.within(patience), "idle", "alarms", nil)
		_, nodeCall := s.leader().node.Call(s.c.within(patience), "idle", "bump", nil)
		for i, err := range []error{read, call, nodeQuery, nodeCall} {
			if !errors.Is(err, baton.ErrUpgradeFailed) {
				t.Errorf("request %d: %v", i, err)
			}
		}
		broken.Store(false)
		time.Sleep(time.Minute)
		s.expectCount(session, "1001")
		s.expectCount(s.again(idle), "1001")
	})
}

// TestDrainLeavesUnreadableSessions: the drain of the only newer node moves the other sessions, and
// then fails.
func TestDrainLeavesUnreadableSessions(t *testing.T) {
	scene(t, func(s *stage) {
		canary := s.followers()[0]
		s.deploy(canary, secondVersion(new(atomic.Bool)))
		rig.Must(t, s.moveTo(s.leave("old", time.Hour), canary))
		s.openAt("new", canary, time.Hour)
		r, _ := s.admin.Drain(s.c.within(5*time.Minute), canary.name, admin.DrainOptions{}, nil)
		if r.State != "failed" || r.Code != "state_too_new" || r.Moved != 1 {
			t.Errorf("%+v", r)
		}
	})
}
