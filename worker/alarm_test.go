package worker

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// alarmWorld is a world whose log time is that of its clock, with handlers that set alarms
// and count how often each has run.
type alarmWorld struct {
	*world
	mu  sync.Mutex
	ran []string // alarm and time
}

func newAlarmWorld(t *testing.T, names ...string) *alarmWorld {
	a := &alarmWorld{}
	a.world = newWorldWith(t, func(m *testApp) {
		m.Handle("alarm", func(tx *handler.Tx, p []byte) ([]byte, error) {
			name, in, _ := strings.Cut(string(p), " ")
			after, err := time.ParseDuration(in)
			if err != nil {
				return nil, err
			}
			return nil, tx.SetAlarm(name, after, 0, []byte("payload of "+name))
		})
		m.Handle("cancel", func(tx *handler.Tx, p []byte) ([]byte, error) {
			tx.CancelAlarm(string(p))
			return nil, nil
		})
		m.OnAlarm(func(tx *handler.Tx, name string, payload []byte) error {
			a.mu.Lock()
			a.ran = append(a.ran, name)
			a.mu.Unlock()
			if name == "ends" { // as if this process ended
				<-tx.Context().Done()
				return tx.Context().Err()
			}
			if string(payload) != "payload of "+name {
				t.Errorf("alarm %s has the payload %q", name, payload)
			}
			if _, err := tx.Incr("ran "+name, 1); err != nil {
				return err
			}
			switch name {
			case "again":
				return tx.SetAlarm(name, time.Minute, 0, payload)
			case "fails":
				return errors.New("on purpose")
			case "many":
				for i := range wire.AlarmsMax + 1 {
					if err := tx.SetAlarm(fmt.Sprint(i), time.Hour, 0, nil); err != nil {
						return err
					}
				}
			}
			return tx.Push([]byte(name))
		})
	}, names...)
	return a
}

// run advances the clock and log time together.
func (a *alarmWorld) run(d time.Duration) {
	const step = 50 * time.Millisecond
	for ; d > 0; d -= step {
		synctest.Wait()
		a.log.pass(step)
		a.log.Commit(&wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}})
		a.clock.advance(step)
		if *replicaLag > 0 {
			time.Sleep(step)
		}
	}
	synctest.Wait()
}

func (a *alarmWorld) handled() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.ran)
}

func (a *alarmWorld) want(ran ...string) {
	a.t.Helper()
	if got := a.handled(); !slices.Equal(got, ran) {
		a.t.Fatalf("handlers ran: %v, want %v", got, ran)
	}
}

// TestAlarmWithFastEstimate: if a worker's estimate of log time is ahead, the log refuses the
// outcome, and the alarm takes effect when it is due.
func TestAlarmWithFastEstimate(t *testing.T) {
	inBubble(func(t *testing.T) {
		w := newAlarmWorld(t, "w1")
		synctest.Wait()
		logTime := w.workers["w1"].cfg.LogTime
		w.workers["w1"].cfg.LogTime = func() uint64 { return logTime() + 5e6 }
		c := w.open("w1", "s", false)
		c.ok(c.write("alarm", "a 10s"), "")
		w.run(9 * time.Second)
		w.want("a")
		if got := w.state("s", "ran a"); got != "none" {
			t.Errorf("the alarm took effect early: %s", got)
		}
		w.run(2 * time.Second)
		w.want("a", "a")
		if got := w.state("s", "ran a"); got != "1" {
			t.Errorf("the alarm took effect %s times", got)
		}
	})(t)
}

func TestAlarms(t *testing.T) {
	t.Run("with a client", inBubble(func(t *testing.T) {
		w := newAlarmWorld(t, "w1")
		c := w.open("w1", "s", false)
		c.ok(c.write("alarm", "b 20s"), "")
		c.ok(c.write("alarm", "a 10s"), "")
		c.ok(c.write("alarm", "gone 10s"), "")
		c.ok(c.write("cancel", "gone"), "")
		w.run(9 * time.Second)
		w.want()
		w.run(2 * time.Second)
		w.want("a")
		if f := c.next(); string(f.GetPush().GetPayload()) != "a" {
			t.Errorf("pushed: %v", f)
		}
		w.run(20 * time.Second)
		w.want("a", "b")
	}))
	t.Run("without a client", inBubble(func(t *testing.T) {
		w := newAlarmWorld(t, "w1")
		c := w.open("w1", "s", false)
		c.ok(c.write("alarm", "again 1m"), "")
		c.ok(c.write("alarm", "fails 25s"), "")
		c.hangUp()
		w.run(20 * time.Second)
		w.want()
		if n := w.workers["w1"].Sessions(); n != 0 {
			t.Errorf("%d sessions are active while nothing is due", n)
		}
		w.run(3 * time.Minute)
		if ran := w.handled(); len(ran) != 8+3 {
			t.Errorf("handlers ran: %v", ran)
		}
		if w.state("s", "ran again") != "3" || w.state("s", "ran fails") != "none" {
			t.Errorf("state: %v", w.row("s").GetState())
		}
	}))
	t.Run("the log takes never what a handler writes", inBubble(func(t *testing.T) {
		w := newAlarmWorld(t, "w1")
		c := w.open("w1", "s", false)
		c.ok(c.write("alarm", "many 10s"), "")
		c.ok(c.write("alarm", "b 11s"), "")
		w.run(time.Minute)
		if ran := w.handled(); len(ran) != 6+1 || !slices.Contains(ran[:3], "b") {
			t.Errorf("handlers ran: %v", ran)
		}
		if left := w.row("s").GetTimers(); len(left) != 1 || !left[0].KeepsFailure() {
			t.Errorf("alarms are left: %v", w.row("s").GetTimers())
		}
	}))
	for _, applied := range []bool{false, true} {
		t.Run(fmt.Sprintf("the owner is lost, its commit is applied: %v", applied), inBubble(func(t *testing.T) {
			w := newAlarmWorld(t, "w1", "w2")
			c := w.open("w1", "s", false)
			c.ok(c.write("alarm", "a 10s"), "")
			c.hangUp()
			w.run(5 * time.Second)
			writes := w.log.Hold(isWrite)
			w.run(6 * time.Second)
			p := writes.Next(t)
			if applied {
				p.Apply()
			}
			writes.Lift()
			w.must(
				&wire.Command{
					Kind: &wire.Command_FenceWorker{
						FenceWorker: &wire.FenceWorker{Id: "w1", Incarnation: w.workers["w1"].Incarnation(), VoterConfig: 1 << 40},
					},
				},
			)
			w.must(
				&wire.Command{
					Kind: &wire.Command_Assign{
						Assign: &wire.Assign{Session: "s", Replaces: w.row("s").GetEpoch(), Owner: w.workers["w2"].selfAsOwner()},
					},
				},
			)
			w.run(time.Second)
			p.Apply().Answer() // the former owner's command comes late
			w.run(time.Second)
			if got := w.state("s", "ran a"); got != "1" {
				t.Errorf("it took effect %s times", got)
			}
		}))
	}
	t.Run("the session moves", inBubble(func(t *testing.T) {
		w := newAlarmWorld(t, "w1", "w2")
		c := w.open("w1", "s", false)
		c.ok(c.write("alarm", "a 10s"), "")
		c.ok(c.write("alarm", "b 12s"), "")
		c.hangUp()
		w.run(9500 * time.Millisecond) // active again, for its alarm
		mv := w.begin("s", "w1", "w2")
		pivots := w.log.Hold(isPivot)
		ch := mv.sendSession()
		w.run(time.Second)
		w.want() // frozen
		pivots.Next(t).Apply().Answer()
		pivots.Lift()
		mv.moved(ch)
		w.run(3 * time.Second)
		w.want("a", "b")
		if got := w.row("s"); got.GetOwner().GetWorker() != "w2" || len(got.GetTimers()) != 0 {
			t.Errorf("%v", got)
		}
	}))
	t.Run("the disk budget is used up", inBubble(func(t *testing.T) {
		w := newAlarmWorld(t, "w1")
		var log bytes.Buffer
		w.workers["w1"].cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		c := w.open("w1", "s", false)
		c.ok(c.write("alarm", "again 10s"), "")
		c.hangUp()
		w.must(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: 1}}})
		w.run(10*time.Minute + 10*time.Second)
		w.mu.Lock()
		runs := len(w.ran)
		w.mu.Unlock()
		if lines := strings.Count(log.String(), "\n"); runs < 10 || runs > 20 || lines != handler.ListedAfter {
			t.Errorf("in ten minutes the handler ran %d times, with %d lines in the log", runs, lines)
		}
		w.must(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: 1 << 30}}})
		w.run(5 * time.Minute)
		if got := w.state("s", "ran again"); got == "none" {
			t.Error("when there was space it took no effect")
		}
	}))
	t.Run("no space in the log", inBubble(func(t *testing.T) {
		w := newAlarmWorld(t, "w1")
		c := w.open("w1", "s", false)
		c.ok(c.write("alarm", "a 10s"), "")
		c.ok(c.write("alarm", "b 10100ms"), "")
		writes := w.log.Hold(isWrite)
		w.run(10500 * time.Millisecond)
		writes.Next(t).Fail(wire.Code_OVERLOADED)
		writes.Lift()
		w.run(2 * time.Second)
		w.want("a", "b", "a")
		if got := w.state("s", "ran a"); got != "1" {
			t.Errorf("it took effect %s times", got)
		}
	}))
}
