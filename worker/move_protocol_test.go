package worker

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/handler"
)

// TestMoveProtocol moves a session under load: what was sent to the target is parked
// and answered there, in order, once.
func TestMoveProtocol(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	c.ok(c.write("incr", "n"), "1")
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	c.ok(c.write("incr", "n"), "2") // the source serves on
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	c.frozen()
	p := pivot.Next(t)
	warm.seq, warm.last = c.seq, c.last
	var writes []uint64
	for range 10 {
		writes = append(writes, warm.write("incr", "n"))
	}
	q := warm.query("get", "n")
	warm.request(2, 1, "incr", "n") // a retry of what the source answered
	warm.taken()
	warm.silent()
	c.write("incr", "n") // sent to the source by mistake: not run there
	c.taken()
	c.silent()
	p.Apply().Answer()
	mv.moved(ch)
	warm.pivoted(mv.m.GetSourceEpoch())
	warm.ok(2, "2")
	for i, seq := range writes {
		warm.ok(seq, fmt.Sprint(i+3))
	}
	warm.ok(q, "12")
	c.bye(wire.Code_MOVED)
	warm.ok(warm.write("incr", "n"), "13")
	w.forgotten("a")
	if w.workers["b"].target.Pending().Moves != 0 {
		t.Fatal("the target keeps the migration")
	}
	pivot.Lift() // and back
	back := w.begin("s", "b", "a")
	home := back.invite(warm)
	ch = back.sendSession(warm)
	back.moved(ch)
	home.pivoted(back.m.GetSourceEpoch())
	warm.bye(wire.Code_MOVED)
	home.ok(home.write("incr", "n"), "14")
	w.forgotten("b")
}

// TestMoveProtocolWaitsForWhatRuns: a handler, its commit, and a Detach under way are
// settled before the state is captured (H1).
func TestMoveProtocolWaitsForWhatRuns(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot, writes := w.log.Hold(isPivot), w.log.Hold(isWrite)
	c.write("block", "x")
	<-w.running
	c.write("incr", "n") // behind it: not begun
	c.taken()
	ch := mv.sendSession(c)
	c.frozen()
	w.log.Flush()
	pivot.None(t)
	close(w.block)
	p := writes.Next(t)
	w.log.Flush()
	pivot.None(t)
	p.Apply().Answer()
	c.ok(1, "x")
	pv := pivot.Next(t)
	writes.None(t)
	writes.Lift()
	pv.Apply().Answer()
	mv.moved(ch)
	warm.pivoted(mv.m.GetSourceEpoch())
	warm.request(1, 0, "block", "x") // the reply moved with the row
	warm.ok(1, "x")
	warm.request(2, 1, "incr", "n")
	warm.ok(2, "1")
}

// TestReadDuringFreezeIsNotAnswered, neither one that came before, nor one after.
func TestReadDuringFreezeIsNotAnswered(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	mv.invite(c)
	markers, pivot := w.log.Hold(isMarker), w.log.Hold(isPivot)
	before := c.query("get", "n")
	m := markers.Next(t)
	ch := mv.sendSession(c)
	c.frozen()
	c.query("get", "n")
	c.taken()
	markers.None(t)
	m.Apply().Answer()
	if r := c.response(before); r.GetCode() != wire.Code_RETRY || r.GetSettled() {
		t.Fatalf("%v", r)
	}
	p := pivot.Next(t)
	c.silent()
	p.Apply().Answer()
	mv.moved(ch)
}

// TestAbortUnfreezesAndGoesOn: what waited is run at the source, and what the
// target had parked is bounced.
func TestAbortUnfreezesAndGoesOn(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	c.frozen()
	p := pivot.Next(t)
	warm.write("incr", "n")
	warm.taken()
	c.write("incr", "n")
	late := w.newClient("s", c.secret) // one that comes under the freeze
	late.attach("a", true)
	late.bye(wire.Code_FROZEN)
	mv.abort()
	p.Apply().Answer()
	mv.failed(ch, wire.Code_MIGRATION_ENDED)
	warm.until("Bounced", func(f *wire.ServerFrame) bool { return f.GetBounced() != nil })
	warm.bye(wire.Code_MIGRATION_ENDED)
	c.unfrozen()
	c.ok(1, "1")
	c.ok(c.query("get", "n"), "1")
	w.forgotten("b")
}

// TestTransferAnswerLost: the source asks the log, which decides (H3).
func TestTransferAnswerLost(t *testing.T) {
	lost := wire.Errorf(wire.Code_UNAVAILABLE, "the connection broke")
	t.Run("after the pivot", inBubble(func(t *testing.T) {
		w := newWorld(t, "a", "b")
		w.transfer = func(next func(context.Context) (*wire.TransferResp, error), _ *wire.TransferReq) (*wire.TransferResp, error) {
			_, _ = next(context.Background())
			return nil, lost
		}
		c := w.open("a", "s", false)
		mv := w.begin("s", "a", "b")
		warm := mv.invite(c)
		mv.moved(mv.sendSession(c))
		c.bye(wire.Code_MOVED)
		warm.pivoted(mv.m.GetSourceEpoch())
		warm.ok(warm.write("incr", "n"), "1")
		w.forgotten("a")
	}))
	t.Run("before it", inBubble(func(t *testing.T) {
		w := newWorld(t, "a", "b")
		w.transfer = func(func(context.Context) (*wire.TransferResp, error), *wire.TransferReq) (*wire.TransferResp, error) {
			return nil, lost
		}
		c := w.open("a", "s", false)
		mv := w.begin("s", "a", "b")
		warm := mv.invite(c)
		aborts := w.log.Hold(isAbort)
		ch := mv.sendSession(c)
		c.frozen()
		seq := c.write("incr", "n")
		aborts.Next(t).Fail(wire.Code_OVERLOADED) // the freeze stays until the log has spoken
		var p *memlog.Proposal
		w.clock.waitFor(t, overloadRetry, func() bool {
			select {
			case p = <-aborts.Held():
				return true
			default:
				return false
			}
		})
		c.silent()
		p.Apply().Answer()
		mv.failed(ch, wire.Code_UNAVAILABLE)
		c.unfrozen()
		c.ok(seq, "1")
		warm.bye(wire.Code_MIGRATION_ENDED)
		w.forgotten("b")
	}))
	t.Run("while the pivot is with the log", inBubble(func(t *testing.T) {
		w := newWorld(t, "a", "b")
		pivot := w.log.Hold(isPivot)
		over := make(chan struct{})
		w.transfer = func(next func(context.Context) (*wire.TransferResp, error), _ *wire.TransferReq) (*wire.TransferResp, error) {
			ctx, cancel := context.WithCancel(context.Background())
			go func() { <-over; cancel() }()
			return next(ctx)
		}
		c := w.open("a", "s", false)
		mv := w.begin("s", "a", "b")
		warm := mv.invite(c)
		ch := mv.sendSession(c)
		p := pivot.Next(t).Apply()
		close(over)
		mv.moved(ch)
		c.bye(wire.Code_MOVED)
		p.Answer()
		warm.pivoted(mv.m.GetSourceEpoch())
		warm.ok(warm.write("incr", "n"), "1")
	}))
}

// TestWarmClientGoneBeforeThePivot: the move is cancelled, not forced.
func TestWarmClientGoneBeforeThePivot(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	warm.hangUp()
	rig.ShortTimeout.Eventually(t, "the target has noticed", func() bool { return mv.to.target.Pending().WarmClients == 0 })
	mv.failed(mv.sendSession(c), wire.Code_CLIENT_CANNOT_REACH)
	c.unfrozen()
	c.ok(c.write("incr", "n"), "1")
	w.forgotten("b")
}

// TestWarmClientGoneAtThePivot: it was warm when the pivot was proposed. The
// target detaches it at activation (S7).
func TestWarmClientGoneAtThePivot(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	p := pivot.Next(t)
	warm.hangUp()
	rig.ShortTimeout.Eventually(t, "the target has noticed", func() bool { return mv.to.target.Pending().WarmClients == 0 })
	p.Apply().Answer()
	mv.moved(ch)
	rig.ShortTimeout.Eventually(t, "detached", func() bool { return len(w.row("s").GetAttachments()) == 0 })
	w.forgotten("b")
	c.bye(wire.Code_MOVED)
	c.attach("b", false)
	c.attached()
	c.ok(c.write("incr", "n"), "1")
}

// TestClientNotWarmIsNotForced: one that attached since the invitation.
func TestClientNotWarmIsNotForced(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	other := w.newClient("s", c.secret)
	other.attach("a", true)
	other.attached()
	mv.failed(mv.sendSession(c), wire.Code_CLIENT_CANNOT_REACH)
	other.silent() // it was not even frozen
	other.ok(other.write("incr", "n"), "1")
	mv.abort()
	warm.bye(wire.Code_MIGRATION_ENDED)
}

// TestDetachedSessionMoves without a client, and without an activation.
func TestDetachedSessionMoves(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	c.ok(c.write("incr", "n"), "1")
	c.hangUp()
	w.forgotten("a")
	mv := w.begin("s", "a", "b")
	if err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m}); err != nil {
		t.Fatal(err)
	}
	mv.moved(mv.sendSession())
	w.forgotten("a")
	w.forgotten("b")
	c.attach("a", false)
	if f := c.next(); f.GetRedirect().GetOwner().GetId() != "b" {
		t.Fatalf("%v", f)
	}
	c.bye(wire.Code_NOT_OWNER)
	c.attach("b", false)
	c.attached()
	c.ok(c.write("incr", "n"), "2")
}

// TestCloseIsParkedUnderFreeze: at the source it waits for the outcome; at the
// target it closes the session there.
func TestCloseIsParkedUnderFreeze(t *testing.T) {
	for _, pivots := range []bool{false, true} {
		t.Run(fmt.Sprintf("pivots=%v", pivots), func(t *testing.T) {
			w := newWorld(t, "a", "b")
			c := w.open("a", "s", false)
			mv := w.begin("s", "a", "b")
			warm := mv.invite(c)
			pivot := w.log.Hold(isPivot)
			ch := mv.sendSession(c)
			c.frozen()
			p := pivot.Next(t)
			end := &wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}}
			c.send(end)
			c.taken()
			w.idleButParked("a", "s")
			if w.row("s") == nil {
				t.Fatal("closed under the freeze")
			}
			if !pivots {
				mv.abort()
				p.Apply().Answer()
				mv.failed(ch, wire.Code_MIGRATION_ENDED)
				c.bye(wire.Code_SESSION_CLOSED)
				return
			}
			warm.send(end)
			warm.taken()
			p.Apply().Answer()
			mv.moved(ch)
			c.bye(wire.Code_MOVED)
			warm.bye(wire.Code_SESSION_CLOSED)
			w.forgotten("a")
			w.forgotten("b")
		})
	}
}

// idleButParked waits until only parked operations are left.
func (w *world) idleButParked(worker, session string) {
	w.t.Helper()
	s := w.workers[worker].findSession(session)
	rig.ShortTimeout.Eventually(w.t, "only parked operations are left", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !s.isBusy() && len(s.ops) == 1
	})
}

// TestHandlerHoldsUpTheFreeze: a handler runs longer than the freeze may wait. The move
// is cancelled, and the handler's request is answered when it is done.
func TestHandlerHoldsUpTheFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", false)
		mv := w.begin("s", "a", "b")
		mv.invite(c)
		c.write("block", "x")
		<-w.running
		ch := mv.sendSession(c)
		c.frozen()
		s := w.workers["a"].findSession("s")
		w.clock.waitFor(t, handler.FreezeGrace/4, func() bool {
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.freeze == nil
		})
		mv.failed(ch, wire.Code_OVERLOADED)
		c.unfrozen()
		c.request(1, 0, "block", "x") // sent again, as asked
		c.taken()
		c.silent()
		close(w.block)
		c.ok(1, "x")
		c.ok(c.write("incr", "n"), "1")
		c.silent()
	})
}

// TestWriteOvertakesTheAbort: what held up the freeze is committed behind the
// abort, and its answer comes first: the abort's, which is older, must not take
// the activation back.
func TestWriteOvertakesTheAbort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", false)
		c.ok(c.write("incr", "n"), "1")
		mv := w.begin("s", "a", "b")
		mv.invite(c)
		block := c.write("block", "x")
		<-w.running
		aborts := w.log.Hold(isAbort)
		ch := mv.sendSession(c)
		c.frozen()
		var abort *memlog.Proposal
		w.clock.waitFor(t, handler.FreezeGrace/4, func() bool {
			select {
			case abort = <-aborts.Held():
				return true
			default:
				return false
			}
		})
		abort.Apply()
		close(w.block)
		c.ok(block, "x")
		rig.ShortTimeout.Eventually(t, "settled", func() bool {
			s := w.workers["a"].findSession("s")
			s.mu.Lock()
			defer s.mu.Unlock()
			return !s.isBusy()
		})
		abort.Answer()
		mv.failed(ch, wire.Code_OVERLOADED)
		c.unfrozen()
		w.idle("a", "s")
		c.ok(c.query("get", "blocked"), "x")
		c.ok(c.write("incr", "n"), "2")
	})
}
