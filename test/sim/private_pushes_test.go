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
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// privatePushesID is in a slot that leaves the first cell when there are three.
const privatePushesID = "private"

// privatePushLagMax is how many of its pushes a client may still wait for when it gets a reply.
const privatePushLagMax = 8

// handlePrivatePush counts a client's calls, and pushes each count to the caller's tab alone. The payload is the client's name.
func handlePrivatePush(tx *handlers.Tx, name []byte) ([]byte, error) {
	caller, _ := tx.Member()
	n, err := tx.Incr(string(name), 1)
	return strconv.AppendInt(nil, n, 10), errors.Join(err, tx.To(caller.Tab).Push(fmt.Append(nil, string(name), " ", n)))
}

// ear checks the pushes of one tab: it gets only its own, in order, and all of them unless it is told of a gap (P5, P7).
type ear struct {
	w       *world
	name    string
	session *baton.Session

	mu   sync.Mutex
	last int64
	gaps int
	told bool // of a gap since the last push
}

func (w *world) newEar(name string, s *baton.Session) *ear {
	e := &ear{w: w, name: name, session: s}
	s.OnGap(func(g baton.Gap) {
		w.note("%s is told of the gap %+v", name, g)
		e.mu.Lock()
		defer e.mu.Unlock()
		e.gaps, e.told = e.gaps+1, true
	})
	s.OnPush(func(p baton.Push) {
		e.mu.Lock()
		defer e.mu.Unlock()
		var to string
		var n int64
		_, _ = fmt.Sscan(string(p.Payload), &to, &n)
		if to != name || n <= e.last || n != e.last+1 && !e.told {
			w.violation("%s: %s was pushed %q after %d, gap reported: %v", s.ID(), name, p.Payload, e.last, e.told)
		}
		e.last, e.told = n, false
	})
	return e
}

func (e *ear) privatePush(ctx context.Context) error {
	r, err := e.session.Call(ctx, "push privately", []byte(e.name))
	n, _ := strconv.ParseInt(string(r.Payload), 10, 64)
	e.mu.Lock()
	defer e.mu.Unlock()
	if n > e.last+privatePushLagMax && !e.told {
		e.w.violation("%s: %s has got %d of %d private pushes, and no gap", e.session.ID(), e.name, e.last, n)
	}
	return err
}

func (e *ear) expect(last int64, gaps int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.last != last || e.gaps != gaps {
		e.w.violation("%s has got pushes up to %d and %d gaps, want %d and %d", e.name, e.last, e.gaps, last, gaps)
	}
}

// loadPrivatePushes opens a session in which each client has private pushes made for itself, while a listener must get none.
func (w *world) loadPrivatePushes() (id string) {
	id = privatePushesID
	first := w.clients[0]
	opened, err := first.c.Open(first.within(patience), baton.OpenOptions{ID: id, Shared: true, TTL: time.Hour})
	rig.Must(w.t, err)
	w.newEar("opener", opened)
	listener, err := first.c.Listen(first.within(patience), id, opened.Secret())
	rig.Must(w.t, err)
	w.newEar("listener", listener)
	for i, c := range w.clients[:clientsCount] {
		s, err := c.c.Resume(c.within(patience), id, opened.Secret())
		rig.Must(w.t, err)
		e := w.newEar(fmt.Sprint("tab", i), s)
		c.run(func(rng *rand.Rand) {
			for c.pause(rng, 3*time.Second) {
				ctx, cancel := context.WithTimeout(c.ctx, callTime)
				_ = e.privatePush(ctx)
				cancel()
			}
		})
	}
	return id
}

// TestPrivatePushesWhileAway: a member is cut off while its session gets more pushes than the outbox holds, and changes its
// owner. The member is told of a gap only if a push of its own was among them.
func TestPrivatePushesWhileAway(t *testing.T) {
	install := func(_ *world, mux *handlers.Mux) {
		mux.Handle("tab", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			caller, _ := tx.Member()
			return []byte(caller.Tab), nil
		})
		mux.Handle("tell", func(tx *handlers.Tx, tab []byte) ([]byte, error) {
			n, err := tx.Incr("bob", 1)
			return nil, errors.Join(err, tx.To(string(tab)).Push(fmt.Append(nil, "bob ", n)))
		})
	}
	sceneWith(t, 1, lightLAN, install, func(s *stage) {
		opened, err := s.c.c.Open(s.c.within(patience), baton.OpenOptions{Shared: true})
		rig.Must(t, err)
		ada, bob := s.newEar("ada", opened), s.newEar("bob", s.again(opened))
		bobsTab, err := bob.session.Call(s.c.within(callTime), "tab", nil)
		rig.Must(t, err)
		tellBob := func() {
			_, err := opened.Call(s.c.within(callTime), "tell", bobsTab.Payload)
			rig.Must(t, err)
		}
		const many = wire.OutboxMax + 10
		whileBobIsAway := func(first func()) {
			for _, m := range s.machines {
				s.net.shape(m.ip, s.other.ip(1), func(l *link) { l.cut = true })
			}
			first()
			for range many {
				rig.Must(t, ada.privatePush(s.c.within(callTime)))
			}
			owner := s.named(opened.Owner().Name)
			owner.stop(true)
			rig.Must(t, ada.privatePush(s.c.within(patience)))
			s.net.heal()
			rig.Must(t, bob.privatePush(s.other.within(patience)))
			owner.boot()
			s.healthy()
			time.Sleep(time.Second)
		}
		whileBobIsAway(func() {})
		bob.expect(1, 0)
		whileBobIsAway(tellBob)
		bob.expect(3, 1)
		ada.expect(2*(many+1), 0)
	})
}
