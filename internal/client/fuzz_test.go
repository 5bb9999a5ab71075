package client

import (
	"context"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// FuzzCore: whatever a node sends, in whatever order, the machine neither panics nor
// answers a call twice, nor wants to be woken in a loop.
func FuzzCore(f *testing.F) {
	f.Add([]byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13})
	f.Add([]byte{0, 20, 33, 14, 15, 2, 14, 6, 7, 8, 3, 9, 200, 11, 13, 12})
	f.Fuzz(func(t *testing.T, events []byte) {
		if len(events) > 512 {
			return
		}
		fuzzCore(t, events)
	})
}

func fuzzCore(t *testing.T, events []byte) {
	s := newScript(t, nil)
	answered := map[*call]bool{}
	calls := []*call{}
	check := func() {
		checkState(t, s.m)
		for _, a := range s.m.out.take() {
			if a.kind == actRelease {
				if answered[a.call] {
					t.Fatal("a call was answered twice")
				}
				answered[a.call] = true
			}
		}
		if s.m.calls.writes > WritesInFlightMax || s.m.calls.writes < 0 || s.m.calls.reads < 0 || s.m.calls.backingOff < 0 {
			t.Fatalf("writes %d, reads %d, backing off %d", s.m.calls.writes, s.m.calls.reads, s.m.calls.backingOff)
		}
	}
	s.m.start(s.now)
	for i, e := range events {
		switch e % 16 {
		case 0:
			p := &call{method: "m", readOnly: e&16 != 0, deadline: s.now + time.Duration(1+e)*10*ms}
			calls = append(calls, p)
			s.m.submit(s.now, p)
		case 13:
			if len(calls) > 0 {
				p := calls[int(e>>4)%len(calls)]
				s.m.abandon(s.now, p, expiredErr(p, context.Canceled))
			}
		case 15:
			check()
			s.pass(time.Duration(e) * 5 * ms)
			// pass has taken the actions; what it answered shows in released.
			for _, p := range calls {
				answered[p] = answered[p] || p.released
			}
		default:
			fuzzNode(s, i, e)
		}
		check()
	}
	s.m.end(errClosed)
	check()
	for _, p := range calls {
		if !p.released {
			t.Fatal("a call was never answered")
		}
	}
}

// fuzzNode is one event that a node causes.
func fuzzNode(s *script, i int, e byte) {
	id := 1 + int(e>>4)%max(1, s.m.nextRoute)
	epoch := uint64(5 + e>>6)
	node := []string{"a", "b", "c"}[i%3]
	seq := uint64(1 + i%7)
	switch e % 16 {
	case 1:
		s.m.handleOpened(s.now, id)
	case 2:
		s.m.handleFrame(s.now, id, attachedFrame(node, epoch))
	case 3:
		s.m.handleFrame(s.now, id, replyFrame(seq, epoch, ""))
	case 4:
		s.m.handleFrame(s.now, id, refusalFrame(seq, epoch, wire.Code_RETRY, false))
	case 5:
		s.m.handleFrame(s.now, id, refusalFrame(seq, epoch, wire.Code_STALE_EPOCH, false))
	case 6:
		s.m.handleFrame(s.now, id, pivotFrame(uint64(i), node, epoch))
	case 7:
		s.m.handleFrame(s.now, id, frozenFrame(uint64(i-1)))
	case 8:
		s.m.handleFrame(s.now, id, unfrozenFrame(0))
	case 9:
		s.m.handleFrame(s.now, id, bouncedFrame(0))
	case 10:
		s.m.handleFrame(s.now, id, redirectFrame(node, epoch))
	case 11:
		s.m.handleFrame(s.now, id, byeFrame([]wire.Code{wire.Code_MOVED, wire.Code_RETRY, wire.Code_UNAVAILABLE}[i%3]))
	case 12:
		s.m.handleLost(s.now, id, wire.Errorf(wire.Code_UNAVAILABLE, "lost"), e&16 != 0)
	case 14:
		s.m.handleFrame(s.now, id, pushFrame(seq, epoch))
		s.m.pushes.markDelivered(s.now, s.m.pushes.received)
	}
}
