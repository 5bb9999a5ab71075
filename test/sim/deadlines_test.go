package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// exactAlarms sets alarms in a world whose clocks run at the true rate, so that no alarm may be early at all.
type exactAlarms struct {
	sessions []string // that have had an alarm
}

// install adds the method "exact", whose payload is the delay.
func (*exactAlarms) install(_ *world, mux *handlers.Mux) {
	mux.Handle("exact", func(tx *handlers.Tx, delay []byte) ([]byte, error) {
		after, err := time.ParseDuration(string(delay))
		if err != nil {
			return nil, err
		}
		return nil, setAlarm(tx, fmt.Sprint(time.Now().UnixNano()), after)
	})
}

// setOn sets an alarm through the first of the machines that can do so.
func (a *exactAlarms) setOn(s *stage, machines []*machine, id string, after time.Duration) {
	s.await(healthyWithin, "alarm", func() error {
		err := errors.New("no node serves")
		for _, m := range machines {
			if n := m.running(); n != nil && err != nil {
				_, err = n.Call(s.c.within(callTime), id, "exact", []byte(after.String()))
			}
		}
		return err
	})
	a.sessions = append(a.sessions, id)
}

// awaitAll waits until all alarms have run.
func (a *exactAlarms) awaitAll(s *stage) {
	s.startAll(s.machines)
	for _, id := range a.sessions {
		s.await(10*time.Minute, "alarm", func() error {
			left, err := s.machines[0].running().Query(s.c.within(callTime), id, "alarms", nil)
			if len(left) > 0 {
				return fmt.Errorf("%s still has %s", id, left)
			}
			return err
		})
	}
}

// useTrueRates gives all machines, also later ones, clocks of the true rate and date. No machine has started yet.
func (w *world) useTrueRates() {
	w.trueRates = true
	for _, m := range w.machines {
		m.clock.makeTrue()
	}
}

func (c *clock) makeTrue() {
	c.rate = 1
	c.wall = 0
}

// restart kills machines, and starts them again after some time.
func restart(machines []*machine, down time.Duration) {
	for _, m := range machines {
		m.stop(true)
	}
	time.Sleep(down)
	for _, m := range machines {
		m.boot()
	}
}

// exactScene is a scene with exactAlarms. The dates of its machines differ by up to skew.
func exactScene(t *testing.T, skew time.Duration, play func(*stage, *exactAlarms, *rand.Rand)) {
	var alarms exactAlarms
	seed := parseSeeds(t, setting(envSeeds, "1"))[0]
	rng := rand.New(rand.NewPCG(seed, 2))
	prepare := func(w *world) {
		w.install = alarms.install
		w.useTrueRates()
		for _, m := range w.machines {
			m.clock.wall = time.Duration(rng.Int64N(int64(skew) + 1))
		}
	}
	preparedScene(t, seed, lightLAN, prepare, func(s *stage) {
		play(s, &alarms, rng)
		alarms.awaitAll(s)
	})
}

// TestOutagesEndNoAlarmEarly: elections and quick restarts cost log time too little for a jump. The jump for a later
// outage must not make up for that.
func TestOutagesEndNoAlarmEarly(t *testing.T) {
	rounds := 8
	if testing.Short() {
		rounds = 4
	}
	for _, skew := range []time.Duration{0, 800 * time.Millisecond} {
		exactScene(t, skew, func(s *stage, alarms *exactAlarms, rng *rand.Rand) {
			s.leave("s", time.Hour)
			for range rounds {
				for range rng.IntN(3) {
					restart([]*machine{s.leader()}, time.Second)
					s.healthy()
				}
				restart(s.machines, time.Duration(rng.IntN(400))*time.Millisecond)
				alarms.setOn(s, s.machines, "s", 20*time.Second)
				restart(s.machines, 5*time.Second)
				alarms.awaitAll(s)
				s.healthy()
			}
		})
	}
}

// TestJumpPrecedesAlarmsOnASlowNetwork: the voters' clocks take long to read after an outage. The former leader has
// stayed up, and has a write ready when it is elected again.
func TestJumpPrecedesAlarmsOnASlowNetwork(t *testing.T) {
	exactScene(t, 0, func(s *stage, alarms *exactAlarms, _ *rand.Rand) {
		leader, followers := s.leader(), s.followers()
		session := s.openAt("s", leader, time.Hour)
		for _, m := range followers {
			m.stop(true)
			s.net.shape(m.ip, leader.ip, func(l *link) { l.delay = 300 * time.Millisecond })
		}
		time.Sleep(time.Minute)
		followers[0].boot()
		_, err := session.Call(s.c.within(time.Minute), "exact", []byte("2m"))
		rig.Must(t, err)
		alarms.sessions = append(alarms.sessions, "s")
		s.net.heal()
	})
}

// TestHandoffsEndNoAlarmEarly: sessions with alarms move to a second cell, while leaders and whole cells are killed.
func TestHandoffsEndNoAlarmEarly(t *testing.T) {
	exactScene(t, 0, func(s *stage, alarms *exactAlarms, rng *rand.Rand) {
		ids := s.openIdle(40)
		first, second := s.machinesOf(""), s.planCell("b")
		s.startAll(second)
		for _, id := range ids {
			alarms.setOn(s, s.machines, id, time.Duration(rng.Int64N(int64(90*time.Second))))
		}
		rig.Must(t, s.admin.BalanceCells(s.c.within(patience)))
		for range 12 {
			cell := [][]*machine{first, second}[rng.IntN(2)]
			one := rng.IntN(len(cell))
			if rng.IntN(3) > 0 {
				cell = cell[one : one+1]
			}
			time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
			restart(cell, time.Duration(rng.IntN(3000))*time.Millisecond)
			s.startAll(cell)
			alarms.setOn(s, s.machines, ids[rng.IntN(len(ids))], 20*time.Second)
		}
	})
}
