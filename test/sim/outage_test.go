package sim

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// setClocksRight corrects the wall clocks of all machines, and waits until the leader has recorded
// their time. The machines' timers keep their own rates.
func (s *stage) setClocksRight() {
	for _, m := range s.machines {
		m.clock.steps.wall.Store(-int64(m.clock.wall))
	}
	time.Sleep(10 * time.Second)
}

// outage stops all machines for some time.
func (s *stage) outage(d time.Duration) {
	for _, m := range s.machines {
		m.stop(false)
	}
	time.Sleep(d)
	for _, m := range s.machines {
		m.boot()
	}
	s.healthy()
}

// leave opens a session and detaches from it.
func (s *stage) leave(id string, ttl time.Duration) *baton.Session {
	session := s.openAt(id, s.leader(), ttl)
	rig.Must(s.t, session.Detach(s.c.within(patience)))
	return session
}

func (s *stage) exists(id string) bool {
	_, err := s.admin.Session(s.c.within(patience), id)
	if code := baton.CodeOf(err); code != baton.CodeOf(baton.ErrSessionExpired) && code != baton.CodeOf(baton.ErrUnknownSession) {
		rig.Must(s.t, err)
	}
	return err == nil
}

// TestLogTimeAfterAnOutage: all machines are down for ten minutes, and one comes back with its clock
// hours ahead. Only the sessions expire whose TTL has passed without a client.
func TestLogTimeAfterAnOutage(t *testing.T) {
	scene(t, func(s *stage) {
		s.setClocksRight()
		s.leave("short", 5*time.Minute)
		s.leave("long", time.Hour)
		s.openAt("attached", s.leader(), 5*time.Minute)
		s.leader().clock.steps.wall.Add(int64(3 * time.Hour))
		s.net.crash(s.c.ip(0), false) // the client does not return
		s.c = s.other
		s.outage(10 * time.Minute)
		time.Sleep(10 * time.Second)
		if s.exists("short") || !s.exists("long") || !s.exists("attached") {
			t.Errorf("sessions that exist: short %v, long %v, attached %v", s.exists("short"), s.exists("long"), s.exists("attached"))
		}
		if j := s.status().TimeJump; j.PendingUS != 0 || j.TotalUS < 595e6 || j.TotalUS > 630e6 {
			t.Errorf("%+v", j)
		}
	})
}

// TestOneWrongClockExpiresNothing: the clock of each leader in turn is hours ahead.
func TestOneWrongClockExpiresNothing(t *testing.T) {
	scene(t, func(s *stage) {
		s.setClocksRight()
		s.leave("s", time.Hour)
		for range 2 {
			wall := &s.leader().clock.steps.wall
			wall.Add(int64(3 * time.Hour))
			time.Sleep(10 * time.Second)
			rig.Must(t, s.admin.TransferLeader(s.c.within(patience)))
			s.healthy()
			wall.Add(int64(-3 * time.Hour))
		}
		if j := s.status().TimeJump; j != (admin.TimeJump{}) || !s.exists("s") {
			t.Errorf("%+v; the session exists: %v", j, s.exists("s"))
		}
	})
}

// TestLongJumpNeedsConfirmation: all clocks step ahead by two days. The confirmed jump runs the
// alarm of a session that is active.
func TestLongJumpNeedsConfirmation(t *testing.T) {
	scene(t, func(s *stage) {
		s.setClocksRight()
		s.leave("s", time.Hour)
		active := s.openAt("active", s.followers()[0], time.Hour)
		_, err := active.Call(s.c.within(patience), "tomorrow", nil)
		rig.Must(t, err)
		time.Sleep(10 * time.Second) // a TTL that began after the leader's last check would begin again
		for _, m := range s.machines {
			m.clock.steps.wall.Add(int64(48 * time.Hour))
		}
		time.Sleep(10 * time.Second)
		pending := s.status().TimeJump.PendingUS
		if pending == 0 || !s.exists("s") {
			t.Fatalf("%d µs are pending; the session exists: %v", pending, s.exists("s"))
		}
		if _, err := s.admin.DecideTimeJump(s.c.within(patience), admin.TimeJumpDecision{PendingUS: 1}); err == nil {
			t.Error("another jump was confirmed")
		}
		_, err = s.admin.DecideTimeJump(s.c.within(patience), admin.TimeJumpDecision{PendingUS: pending})
		rig.Must(t, err)
		time.Sleep(time.Second)
		if s.exists("s") {
			t.Error("a session has outlived the jump")
		}
		if left, err := active.Query(s.c.within(patience), "alarms", nil); err != nil || len(left.Payload) > 0 {
			t.Errorf("alarms that have not run: %q, %v", left.Payload, err)
		}
	})
}
