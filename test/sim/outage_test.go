package sim

import (
	"fmt"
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

// TestNewVoterMeasuresAnOutage: the power fails a second after a spare has got its vote. Only it and one former voter return.
func TestNewVoterMeasuresAnOutage(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		s.setClocksRight()
		s.leave("s", 5*time.Minute)
		leader, leaver, spare := s.leader(), s.followers()[0], s.spare()
		time.Sleep(2 * time.Second) // until between two periodic readings of the clocks
		rig.Must(t, leaver.node.Leave(s.c.within(patience)))
		time.Sleep(time.Second)
		for _, m := range s.machines {
			m.stop(false)
		}
		time.Sleep(10 * time.Minute)
		leader.boot()
		spare.boot()
		time.Sleep(30 * time.Second)
		if s.exists("s") {
			t.Errorf("the session has outlived its TTL: %+v", s.status().TimeJump)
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

// expectWait checks that each node names the command for the operator, and goes on doing so.
func (s *stage) expectWait() {
	time.Sleep(2 * time.Minute)
	for _, m := range s.machines {
		s.expectWaitAt(m)
	}
}

func (s *stage) expectWaitAt(m *machine) {
	operator := s.adminOf(m)
	defer operator.Close()
	st, err := operator.Status(s.c.within(patience))
	if text := fmt.Sprint(err, st); st.Healthy || !strings.Contains(text, "baton time-jump confirm") {
		s.t.Fatalf("the status of %s: %s", m.name, text)
	}
}

func (s *stage) decideJump(d admin.TimeJumpDecision) {
	s.expectWait()
	_, err := s.admin.DecideTimeJump(s.c.within(patience), d)
	rig.Must(s.t, err)
}

// TestWaitForAStepOutlastsRestarts: after an outage, agreeing voters would follow the same gap by themselves.
func TestWaitForAStepOutlastsRestarts(t *testing.T) {
	sceneOf(t, lightLAN, func(s *stage) {
		s.setClocksRight()
		s.leave("s", time.Hour)
		leader := s.leader()
		s.stepClocks(10 * day)
		restart([]*machine{leader}, 0)
		time.Sleep(20 * time.Second)
		restart(s.machines, 0)
		s.expectWait()
		s.stepClocks(-10 * day)
		s.healthy()
		if !s.exists("s") {
			t.Error("the session has expired")
		}
	})
}

// TestVotersWithOtherDatesWait: after four days, one voter has its last known time, and the third is still down.
func TestVotersWithOtherDatesWait(t *testing.T) {
	for _, isDecided := range []bool{false, true} {
		sceneOf(t, lightLAN, func(s *stage) {
			s.setClocksRight()
			s.leave("s", time.Hour)
			time.Sleep(10 * time.Second)
			voters := s.byRole()
			for _, m := range s.machines {
				m.stop(false)
			}
			s.stepClocks(4 * day)
			voters[0].clock.steps.wall.Add(int64(-4 * day))
			voters[0].boot()
			voters[1].boot()
			time.Sleep(time.Minute)
			s.expectWaitAt(voters[0])
			if isDecided {
				operator := s.adminOf(voters[0])
				defer operator.Close()
				_, err := operator.DecideTimeJump(s.c.within(patience), admin.TimeJumpDecision{})
				rig.Must(t, err)
				s.await(patience, "service", func() error {
					_, err := operator.Status(s.c.within(patience))
					return err
				})
			}
			s.bootAll()
			s.healthy()
			if s.exists("s") {
				t.Error("the session has outlived four days")
			}
		})
	}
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
