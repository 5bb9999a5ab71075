package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// openInSlot opens a session in a slot. Its id begins with name.
func (s *stage) openInSlot(name string, slot uint32) *baton.Session {
	for i := 0; ; i++ {
		if id := fmt.Sprint(name, "-", i); wire.SlotOf(id) == slot {
			session, err := s.c.c.Open(s.c.within(patience), baton.OpenOptions{ID: id})
			rig.Must(s.t, err)
			return session
		}
	}
}

// TestOneUserCannotStopCells: one user's sessions stop neither a handoff nor the messages of others (P9).
func TestOneUserCannotStopCells(t *testing.T) {
	var unmovable, arrived atomic.Bool
	install := func(_ *world, mux *handlers.Mux) {
		handlers.HandleLiveState(mux, handlers.LiveHooks[[]byte]{
			Freeze: func(session string, _ handlers.Fence) ([]byte, error) {
				if strings.HasPrefix(session, "unmovable") && unmovable.Load() {
					return nil, errors.New("it stays")
				}
				return nil, nil
			},
			Resume: func(string, uint64, []byte, bool) {},
		})
		mux.Handle("flood", func(tx *handlers.Tx, to []byte) ([]byte, error) {
			return nil, tx.Send(string(to), "receive", make([]byte, wire.BatchBytesMax/2+1))
		})
		mux.Handle("greet", func(tx *handlers.Tx, to []byte) ([]byte, error) { return nil, tx.Send(string(to), "receive", nil) })
		mux.Handle("receive", func(_ *handlers.Tx, payload []byte) ([]byte, error) {
			if len(payload) == 0 {
				arrived.Store(true)
			}
			return nil, nil
		})
	}
	sceneWith(t, 1, lightLAN, install, func(s *stage) {
		s.confirmMove = func(_ context.Context, m server.MoveOffer) server.Confirmation {
			if strings.HasPrefix(m.Session, "resisting") {
				return server.RejectMove("it resists")
			}
			return server.AcceptMove()
		}
		s.startAll(s.planCell("b"))
		const last = wire.Slots - 1 // in the first handoff
		hasMoved := func(session *baton.Session) bool {
			s.bump(session)
			return s.named(session.Owner().Name).cell == "b"
		}

		// While a session cannot move at all, new sessions stay in the source's cell.
		unmovable.Store(true)
		s.openInSlot("unmovable", last)
		s.await(healthyWithin, "balance", func() error { return s.admin.BalanceCells(s.c.within(callTime)) })
		time.Sleep(70 * time.Second)
		bystander := s.openInSlot("bystander", last)
		time.Sleep(15 * time.Second)
		if hasMoved(bystander) {
			t.Error("a handoff that cannot end exports new sessions")
		}

		// Each of these sessions ends before it could be forced.
		resisting := s.openInSlot("resisting", last)
		unmovable.Store(false)
		for i := 0; !hasMoved(resisting); i++ {
			if i == 20 {
				t.Fatal("sessions that replace each other stop the handoff")
			}
			next := s.openInSlot(fmt.Sprint("resisting", i), last)
			rig.Must(t, resisting.Destroy(s.c.within(callTime)))
			resisting = next
			time.Sleep(5 * time.Second)
		}
		s.changeCells("balance", s.admin.BalanceCells)

		// Any two large messages fill a batch, and their inboxes precede the bystander's.
		sender := s.openInSlot("sender", 0)
		ctx, stop := context.WithCancel(context.Background())
		var floods sync.WaitGroup
		defer floods.Wait()
		defer stop()
		var receivers []string
		for i := range uint32(4) {
			receivers = append(receivers, s.openInSlot("receiver", wire.Slots/2+i).ID())
		}
		(&handoffNemesis{w: s.world}).delayBetweenCells(200 * time.Millisecond)
		floods.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				_, _ = sender.Call(ctx, "flood", []byte(receivers[i%len(receivers)])) // it fails while the queue is full
				time.Sleep(25 * time.Millisecond)
			}
		})
		time.Sleep(time.Second)
		_, err := s.openInSlot("friend", 0).Call(s.c.within(callTime), "greet", []byte(bystander.ID()))
		rig.Must(t, err)
		s.await(callTime, "delivery beside a flood", func() error {
			if !arrived.Load() {
				return errors.New("the message waits")
			}
			return nil
		})
	})
}
