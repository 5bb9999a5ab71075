package sim

import (
	"strings"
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

const day = 24 * time.Hour

// stepClocks moves the wall clocks of all machines.
func (s *stage) stepClocks(d time.Duration) {
	for _, m := range s.machines {
		m.clock.steps.wall.Add(int64(d))
	}
}

// TestTimeIsSettledBeforeServing: after each outage, what had an hour left has ended, and what begins then has its whole time.
func TestTimeIsSettledBeforeServing(t *testing.T) {
	for name, c := range map[string]struct {
		outage   time.Duration
		errors   [3]time.Duration // of the voters' clocks afterwards
		decision *admin.TimeJumpDecision
	}{
		"two hours":             {outage: 2 * time.Hour},
		"four days":             {outage: 4 * day},
		"one clock ahead":       {outage: 4 * day, errors: [3]time.Duration{100 * day}},
		"one clock has stopped": {outage: 4 * day, errors: [3]time.Duration{-4 * day}},
		"all clocks disagree":   {outage: 2 * time.Hour, errors: [3]time.Duration{-time.Hour, 0, time.Hour}},
		"confirmed":             {outage: 300 * day, decision: &admin.TimeJumpDecision{}},
		"dismissed":             {outage: 40 * day, decision: &admin.TimeJumpDecision{Dismiss: true}},
	} {
		if testing.Short() && name != "one clock has stopped" && name != "confirmed" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			scene(t, func(s *stage) {
				s.setClocksRight()
				s.leave("old", time.Hour)
				time.Sleep(10 * time.Second)
				voters := append(s.followers(), s.leader())
				for _, m := range s.machines {
					m.stop(false)
				}
				s.stepClocks(c.outage)
				for i, m := range voters {
					m.clock.steps.wall.Add(int64(c.errors[i]))
				}
				for _, m := range s.machines {
					m.boot()
				}
				want := c.outage
				if c.decision != nil {
					s.decideJump(*c.decision)
					if c.decision.Dismiss {
						want = 0
					}
				}
				s.healthy()
				if exists := s.exists("old"); exists != (want == 0) {
					s.t.Errorf("the old session exists: %v", exists)
				}
				s.leave("new", 10*time.Minute)
				for i, m := range voters {
					m.clock.steps.wall.Add(-int64(c.errors[i]))
				}
				time.Sleep(20 * time.Second)
				jumped := time.Duration(s.status().TimeJump.TotalUS) * time.Microsecond
				if (jumped-want).Abs() > time.Minute || !s.exists("new") {
					s.t.Errorf("log time has jumped by %v, want %v; the new session exists: %v", jumped, want, s.exists("new"))
				}
			})
		})
	}
}

// decideJump checks that no node serves, and that each names the command. Then it makes the decision.
func (s *stage) decideJump(d admin.TimeJumpDecision) {
	time.Sleep(2 * time.Minute)
	for _, m := range s.machines {
		operator := s.adminOf(m)
		_, err := operator.Status(s.c.within(patience))
		if err == nil || !strings.Contains(err.Error(), "baton time-jump confirm") {
			s.t.Fatalf("the status of %s: %v", m.name, err)
		}
		rig.Must(s.t, operator.Close())
	}
	_, err := s.admin.DecideTimeJump(s.c.within(patience), d)
	rig.Must(s.t, err)
}

// TestSteppingClocksNeverStopTheCluster: all clocks step far ahead, with and without an election right afterwards.
func TestSteppingClocksNeverStopTheCluster(t *testing.T) {
	scene(t, func(s *stage) {
		s.setClocksRight()
		s.leave("s", time.Hour)
		s.stepClocks(40 * day)
		time.Sleep(10 * time.Second)
		s.stepClocks(40 * day)
		leader := s.leader()
		leader.stop(true)
		leader.boot()
		s.healthy()
		if j := s.status().TimeJump; j != (admin.TimeJump{}) || !s.exists("s") {
			t.Errorf("%+v; the session exists: %v", j, s.exists("s"))
		}
	})
}

// TestJumpRunsTheAlarmOfAnActiveSession: all machines are twice paused for almost a day.
func TestJumpRunsTheAlarmOfAnActiveSession(t *testing.T) {
	scene(t, func(s *stage) {
		s.setClocksRight()
		active := s.openAt("active", s.followers()[0], time.Hour)
		_, err := active.Call(s.c.within(patience), "tomorrow", nil)
		rig.Must(t, err)
		for range 2 {
			s.stepClocks(20 * time.Hour)
			time.Sleep(10 * time.Second)
		}
		if left, err := active.Query(s.c.within(patience), "alarms", nil); err != nil || len(left.Payload) > 0 {
			t.Errorf("alarms that have not run: %q, %v", left.Payload, err)
		}
	})
}
