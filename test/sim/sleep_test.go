package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

const shortSleep = 2 * time.Second

// sleepy returns the grade with sessions that sleep after shortSleep.
func (g grade) sleepy() grade {
	g.sleepAfter = shortSleep
	return g
}

// visit attaches to a session now and then, bumps, and leaves, so that the session sleeps in between. A node's query
// may wake it first. Another may follow the visit at once, when the owner's replica may still lack the bump.
func (c *client) visit(secret []byte, l *ledger) {
	c.run(func(rng *rand.Rand) {
		for c.pause(rng, 6*shortSleep) {
			ctx, cancel := context.WithTimeout(c.ctx, callTime)
			if rng.IntN(2) == 0 {
				c.readAtNode(ctx, rng, l)
			}
			if s, err := c.c.Resume(ctx, l.id, secret); err == nil {
				l.issue()
				if r, err := s.Call(ctx, "bump", nil); err != nil {
					l.fail(err, true)
				} else {
					sum, _ := strconv.ParseInt(string(r.Payload), 10, 64)
					l.ack(sum)
				}
				_ = s.Detach(ctx) // the client has left in any case
			}
			if rng.IntN(2) == 0 {
				c.readAtNode(ctx, rng, l)
			}
			cancel()
		}
	})
}

// readAtNode queries a session's count and items through a random node.
func (c *client) readAtNode(ctx context.Context, rng *rand.Rand, l *ledger) {
	node := c.w.machines[rng.IntN(len(c.w.machines))].running()
	if node == nil {
		return
	}
	floor := l.floor()
	if count, err := node.Query(ctx, l.id, "count with items", nil); err == nil {
		n, _ := strconv.ParseInt(string(count), 10, 64)
		l.read(floor, n, node.Name(), "a node's query")
	}
}

// sleepProbes records the hooks and handlers that have run, as "what session".
type sleepProbes struct{ ran sync.Map }

func (p *sleepProbes) install(_ *world, mux *handlers.Mux) {
	note := func(what, session string) { p.ran.Store(what+" "+session, true) }
	mux.Handle("send", func(tx *handlers.Tx, to []byte) ([]byte, error) { return nil, tx.Send(string(to), "receive", nil) })
	mux.Handle("receive", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		note("message", tx.Session())
		return nil, nil
	})
	mux.Handle("remind", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, setAlarm(tx, "a", time.Minute) })
	mux.OnExpiry(func(tx *handlers.Tx) error {
		note("expiry", tx.Session())
		return nil
	})
	mux.OnEnd(func(session string, why handlers.EndReason) { note(string(why), session) })
}

func (p *sleepProbes) expect(t *testing.T, what string) {
	t.Helper()
	if _, ok := p.ran.Load(what); !ok {
		t.Errorf("missing: %s", what)
	}
}

// openIdle opens sessions through a node, and returns their ids.
func (s *stage) openIdle(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint("idle-", i))
		_, _, err := s.machines[i%votersCount].running().
			OpenSession(s.c.within(callTime), server.SessionOptions{ID: ids[i], TTL: baton.TTLNever})
		rig.Must(s.t, err)
	}
	return ids
}

func (s *stage) session(id string) admin.SessionInfo {
	s.t.Helper()
	info, err := s.admin.Session(s.c.within(callTime), id)
	rig.Must(s.t, err)
	return info
}

func (s *stage) expectAsleep(n int) {
	s.t.Helper()
	if got := s.status().Sessions; got.Asleep != n {
		s.t.Fatalf("want %d sleeping sessions: %+v", n, got)
	}
}

// D6: whatever needs a sleeping session wakes it, and nothing else does.
func TestSleepingSessionsWake(t *testing.T) {
	var p sleepProbes
	sceneWith(t, 1, lightLAN.sleepy(), p.install, func(s *stage) {
		node, ids := s.machines[0].running(), s.openIdle(6)
		resumed, heard := s.leave("resumed", time.Hour), s.leave("heard", time.Hour)
		s.leave("expires", 40*time.Second)
		_, err := node.Call(s.c.within(callTime), ids[0], "remind", nil)
		rig.Must(t, err)
		time.Sleep(15 * time.Second)
		s.expectAsleep(9)
		p.expect(t, "asleep resumed")

		ctx := s.c.within(time.Minute)
		if _, err := s.c.c.Resume(ctx, "resumed", make([]byte, wire.SecretBytes)); baton.CodeOf(err) != baton.CodeBadSecret {
			t.Fatal(err)
		}
		s.expectAsleep(9)
		s.bump(s.again(resumed))
		_, err = s.c.c.Listen(ctx, "heard", heard.Secret())
		rig.Must(t, err)
		_, err = node.Call(ctx, ids[1], "send", []byte(ids[2]))
		rig.Must(t, err)
		time.Sleep(time.Second)
		p.expect(t, "message "+ids[2])
		_, err = s.admin.Migrate(ctx, admin.MigrateRequest{Session: ids[3], To: "n2"})
		rig.Must(t, errors.Join(err, node.CloseSession(ctx, ids[4])))
		time.Sleep(time.Second) // until the followers know of the close
		s.expectAsleep(3)

		time.Sleep(time.Minute)
		p.expect(t, "expiry expires")
		s.expectAsleep(5)
		if timers := s.session(ids[0]).Contents.Alarms; len(timers) > 0 {
			t.Errorf("the alarm has not run: %+v", timers)
		}
		if info := s.session(ids[5]); !info.Asleep || info.TTLS != -1 || info.Owner != "" {
			t.Errorf("%+v", info)
		}
	})
}

// D6: crashes, drains and handoffs give no sleeping session an owner.
func TestSleepingSessionsAreLeftAlone(t *testing.T) {
	var p sleepProbes
	sceneWith(t, 1, lightLAN.sleepy(), p.install, func(s *stage) {
		ids := s.openIdle(200)
		_, err := s.machines[0].running().Call(s.c.within(callTime), ids[0], "tomorrow", nil)
		rig.Must(t, err)
		time.Sleep(15 * time.Second)
		s.expectAsleep(len(ids))
		for i, m := range s.machines[:votersCount] {
			if i == 0 {
				s.shutDown(m)
			} else {
				m.stop(i == 1)
			}
			time.Sleep(10 * time.Second)
			m.boot()
			s.healthy()
		}
		s.startAll(s.planCell("b"))
		s.changeCells("balance", s.admin.BalanceCells)
		s.expectAsleep(len(ids))
		inCell := map[string]int{}
		for _, id := range ids {
			e, err := s.admin.Explain(s.c.within(callTime), id)
			inCell[s.session(id).Cell]++
			if err != nil || len(e.Changes) != 1 {
				t.Fatalf("%+v, %v", e, err)
			}
			_, err = s.machines[0].running().Call(s.c.within(callTime), id, "bump", nil)
			rig.Must(t, err)
		}
		if len(inCell) != 2 {
			t.Errorf("sessions by cell: %v", inCell)
		}
	})
}
