package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// TestJobIsJudgedAfterAnElection: a drain is done, and before its follower has asked what
// it may have broken, the cluster has no quorum for a while. The report comes all the same.
func TestJobIsJudgedAfterAnElection(t *testing.T) {
	scene(t, func(s *stage) {
		m := s.followers()[0]
		for i := range 5 {
			s.openAt(fmt.Sprint("s-", i), m, time.Hour)
		}
		asked := 0
		r, err := s.admin.Drain(s.c.within(patience), m.name, admin.DrainOptions{}, func(r admin.DrainReport) {
			if !r.Ended() {
				return
			}
			if asked++; asked == 1 {
				for _, o := range s.machines {
					s.isolate(o)
				}
				s.spawn(func() {
					time.Sleep(30 * time.Second)
					s.net.heal()
				})
			}
		})
		if err != nil || r.State != "done" || r.Moved < 5 || r.Lost+r.Duplicated > 0 {
			t.Errorf("%+v, %v", r, err)
		}
		if asked < 2 {
			t.Errorf("the end of the drain was looked at %d times: the cut fell elsewhere", asked)
		}
	})
}

// TestDrainOfIdleSessions: sessions without a client move in a batch, with their state and alarms.
// A session with a listener takes a migration.
func TestDrainOfIdleSessions(t *testing.T) {
	scene(t, func(s *stage) {
		m := s.followers()[0]
		var sessions []*baton.Session
		for i := range 4 {
			session := s.openAt(fmt.Sprint("s-", i), m, time.Hour)
			for range alarmOf - 1 { // the last call sets an alarm
				s.bump(session)
			}
			rig.Must(t, session.Detach(s.c.within(patience)))
			sessions = append(sessions, session)
		}
		_, err := s.other.c.Listen(s.other.within(patience), "s-0", sessions[0].Secret())
		rig.Must(t, err)
		r, err := s.admin.Drain(s.c.within(patience), m.name, admin.DrainOptions{}, nil)
		if err != nil || r.State != "done" || r.Moved != 4 || r.Lost+r.Duplicated > 0 {
			t.Errorf("%+v, %v", r, err)
		}
		moves := map[uint64][]string{}
		for _, session := range sessions {
			e, err := s.admin.Explain(s.c.within(patience), session.ID())
			rig.Must(t, err)
			last := e.Changes[len(e.Changes)-1].Migration
			moves[last] = append(moves[last], session.ID())
		}
		if len(moves) != 2 {
			t.Errorf("sessions by move: %v", moves)
		}
		time.Sleep(time.Minute)
		for _, session := range sessions[1:] {
			if left, err := s.again(session).Query(s.c.within(patience), "alarms", nil); err != nil || len(left.Payload) > 0 {
				t.Errorf("%s: alarms that never ran: %q, %v", session.ID(), left.Payload, err)
			}
		}
	})
}
