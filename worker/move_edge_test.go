package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/move"
)

// TestSessionClosedMidMove: by its owner's command that was still under way when
// the migration began.
func TestSessionClosedMidMove(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	c.frozen()
	p := pivot.Next(t)
	w.must(
		&wire.Command{
			Kind: &wire.Command_Close{Close: &wire.CloseSession{Session: "s", Epoch: mv.m.GetSourceEpoch(), Owner: mv.m.GetSource()}},
		},
	)
	p.Apply().Answer()
	mv.failed(ch, wire.Code_MIGRATION_ENDED)
	warm.bye(wire.Code_MIGRATION_ENDED)
	w.forgotten("a")
	w.forgotten("b")
	c.bye(wire.Code_MOVED) // it learns the rest from the log
	c.attach("a", false)
	c.bye(wire.Code_SESSION_CLOSED)
}

// TestSourceFencedMidMove: the session gets another owner before the pivot, which is
// refused. The source learns that it owns nothing any more.
func TestSourceFencedMidMove(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	c := w.open("a", "s", false)
	c.ok(c.write("incr", "n"), "1")
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	c.frozen()
	p := pivot.Next(t)
	w.fence("a")
	w.must(
		&wire.Command{
			Kind: &wire.Command_Assign{
				Assign: &wire.Assign{Session: "s", Replaces: mv.m.GetSourceEpoch(), Owner: w.workers["c"].selfAsOwner()},
			},
		},
	)
	p.Apply().Answer()
	mv.failed(ch, wire.Code_MIGRATION_ENDED)
	c.bye(wire.Code_RETRY)
	warm.bye(wire.Code_MIGRATION_ENDED)
	w.forgotten("a")
	w.forgotten("b")
	c.attach("c", false)
	c.attached()
	c.ok(c.write("incr", "n"), "2")
}

// TestTargetFencedAtThePivot: the result comes to an incarnation that is over.
func TestTargetFencedAtThePivot(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	p := pivot.Next(t).Apply()
	b := w.workers["b"]
	n := b.Incarnation()
	w.fence("b")
	warm.bye(wire.Code_MIGRATION_ENDED)
	b.SetIncarnation(w.register("b", n).GetEpoch())
	p.Answer()
	mv.moved(ch)
	w.forgotten("b")
	c.bye(wire.Code_MOVED)
	c.attach("a", false) // without an owner: it is given to a living one
	c.attached()
}

// TestChangeBehindTheSnapshot: the pivot is refused, and the source captures the state
// again while it is frozen (H2).
func TestChangeBehindTheSnapshot(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	p := pivot.Next(t)
	w.must(&wire.Command{Kind: &wire.Command_Cancel{Cancel: &wire.Cancel{
		Session: "s", Epoch: mv.m.GetSourceEpoch(), Owner: mv.m.GetSource(), Client: c.instance, Seq: 1,
	}}})
	if code := p.Apply().Results[0].GetCode(); code != wire.Code_CHANGE_MISMATCH {
		t.Fatalf("%v", code)
	}
	p.Answer()
	pivot.Next(t).Apply().Answer()
	mv.moved(ch)
	warm.pivoted(mv.m.GetSourceEpoch())
	warm.request(1, 0, "incr", "n")
	if r := warm.response(1); r.GetCode() != wire.Code_CANCELLED {
		t.Fatalf("%v", r)
	}
}

// attachesInAMove is a detached session that is to move, and an Attach of its client
// that the log has not taken yet.
func attachesInAMove(t *testing.T) (*world, *client, *testMove, *memlog.Proposal) {
	t.Helper()
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	c.hangUp()
	w.forgotten("a")
	attach := w.log.Hold(isAttach)
	c.attach("a", false)
	p := attach.Next(t)
	mv := w.begin("s", "a", "b")
	if err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m}); err != nil {
		t.Fatal(err)
	}
	return w, c, mv, p
}

// TestAttachAnsweredUnderFreeze: nothing is activated under a freeze (H1), and
// the row that it changed is what moves.
func TestAttachAnsweredUnderFreeze(t *testing.T) {
	w, c, mv, p := attachesInAMove(t)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession()
	s := w.workers["a"].findSession("s")
	rig.ShortTimeout.Eventually(t, "frozen", func() bool { s.mu.Lock(); defer s.mu.Unlock(); return s.freeze != nil })
	pivot.None(t) // not attested while the Attach is under way
	p.Apply().Answer()
	c.bye(wire.Code_FROZEN)
	pv := pivot.Next(t)
	s.mu.Lock()
	if s.act != nil {
		t.Error("activated under a freeze")
	}
	s.mu.Unlock()
	mv.abort()
	pv.Apply().Answer()
	mv.failed(ch, wire.Code_MIGRATION_ENDED)
	// Its attachment is on record without a stream: it is closed.
	rig.ShortTimeout.Eventually(t, "detached", func() bool { return len(w.row("s").GetAttachments()) == 0 })
	w.forgotten("a")
}

// TestFreezeWaitsForThePivotThatBringsTheSession: a result of a move to here
// must not activate once the session is on its way to the next node.
func TestFreezeWaitsForThePivotThatBringsTheSession(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	cl := w.open("a", "s", false)
	first := w.begin("s", "a", "b")
	warm := first.invite(cl)
	pivot := w.log.Hold(isPivot)
	ch := first.sendSession(cl)
	p := pivot.Next(t).Apply() // the log knows, the target does not
	second := w.begin("s", "b", "c")
	if err := second.to.Target().Prepare(&wire.PrepareReq{Migration: second.m}); err != nil {
		t.Fatal(err)
	}
	ch2 := second.sendSession()
	s := w.workers["b"].findSession("s")
	rig.ShortTimeout.Eventually(t, "frozen", func() bool { s.mu.Lock(); defer s.mu.Unlock(); return s.freeze != nil })
	w.log.Flush()
	pivot.None(t)
	p.Answer()
	first.moved(ch)
	warm.bye(wire.Code_MIGRATION_ENDED)
	pivot.Next(t).Apply().Answer()
	second.moved(ch2)
	w.forgotten("b")
	cl.bye(wire.Code_MOVED)
	cl.attach("c", false)
	cl.attached()
	cl.ok(cl.write("incr", "n"), "1")
}

// TestMoveBackBeforeTheSourceKnows: its freeze for the first move is still on
// when the second brings the session back.
func TestMoveBackBeforeTheSourceKnows(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	first := w.begin("s", "a", "b")
	warm := first.invite(c)
	answer := make(chan struct{})
	w.transfer = func(next func(context.Context) (*wire.TransferResp, error), req *wire.TransferReq) (*wire.TransferResp, error) {
		resp, err := next(context.Background())
		if req.GetMigration() == first.m.GetId() {
			<-answer
		}
		return resp, err
	}
	ch := first.sendSession(c)
	warm.pivoted(first.m.GetSourceEpoch())
	warm.ok(warm.write("incr", "n"), "1")
	second := w.begin("s", "b", "a")
	home := second.invite(warm)
	pivot := w.log.Hold(isPivot)
	ch2 := second.sendSession(warm)
	warm.frozen()
	w.log.Flush()
	pivot.None(t) // parked: the source of the first move is frozen for it
	close(answer)
	first.moved(ch)
	c.bye(wire.Code_MOVED)
	pivot.Next(t).Apply().Answer()
	second.moved(ch2)
	home.pivoted(second.m.GetSourceEpoch())
	home.seq, home.last = warm.seq, warm.last
	home.ok(home.write("incr", "n"), "2")
}

// TestAttachWaitsForThePivotUnderWay: while the pivot's answer is under
// way, a client that attaches by itself waits for it.
func TestAttachWaitsForThePivotUnderWay(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", true)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot, attach := w.log.Hold(isPivot), w.log.Hold(isAttach)
	ch := mv.sendSession(c)
	p := pivot.Next(t).Apply()
	other := w.newClient("s", c.secret)
	other.attach("b", true)
	s := w.workers["b"].findSession("s")
	rig.ShortTimeout.Eventually(t, "the attach is queued", func() bool { s.mu.Lock(); defer s.mu.Unlock(); return len(s.ops) == 1 })
	attach.None(t)
	p.Answer()
	mv.moved(ch)
	warm.pivoted(mv.m.GetSourceEpoch())
	attach.Next(t).Apply().Answer()
	other.attached()
	warm.ok(warm.write("incr", "n"), "1")
	other.ok(other.write("incr", "n"), "2")
}

// TestWarmButNotAttachedIsTold: a client that left the source stays away, and is
// notified.
func TestWarmButNotAttachedIsTold(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", true)
	other := w.newClient("s", c.secret)
	other.attach("a", true)
	other.attached()
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	warmOther := mv.warm(other, mv.token[:])
	other.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Detach{Detach: &wire.DetachReq{}}})
	other.bye(wire.Code_OK)
	mv.moved(mv.sendSession(c, other))
	warm.pivoted(mv.m.GetSourceEpoch())
	warmOther.bye(wire.Code_RETRY)
	w.idle("b", "s")
	if n := len(w.row("s").GetAttachments()); n != 1 {
		t.Fatalf("%d attachments", n)
	}
}

func TestWarmRefusals(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	for _, tc := range []struct {
		name      string
		token     []byte
		migration uint64
		session   string
		want      wire.Code
	}{
		{"forged", fresh(migrate.TokenBytes), mv.m.GetId(), "s", wire.Code_TOKEN_UNKNOWN},
		{"short", mv.token[:5], mv.m.GetId(), "s", wire.Code_TOKEN_UNKNOWN},
		{"of another migration", mv.token[:], 12345, "s", wire.Code_TOKEN_UNKNOWN},
		{"of another session", mv.token[:], mv.m.GetId(), "t", wire.Code_TOKEN_WRONG_SESSION},
	} {
		x := w.newClient(tc.session, c.secret)
		x.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: tc.session, Instance: x.instance, Token: tc.token, Migration: tc.migration,
		}}})
		if f := x.next(); f.GetBye().GetCode() != tc.want {
			t.Errorf("%s: %v", tc.name, f)
		}
	}
	for range move.ParkedMax + 1 {
		warm.query("get", "n")
	}
	warm.bye(wire.Code_OVERLOADED)
	mv.failed(mv.sendSession(c), wire.Code_CLIENT_CANNOT_REACH)
	w.log.SkipLag()
	x := w.newClient("s", c.secret) // the token is not good any more
	x.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: "s", Instance: x.instance, Token: mv.token[:], Migration: mv.m.GetId(),
	}}})
	x.bye(wire.Code_TOKEN_REVOKED)
	w.forgotten("b")
}

// TestPrepareAfterTheEnd: a late call must not leave anything behind.
func TestPrepareAfterTheEnd(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	mv.abort()
	w.log.Flush()
	err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m})
	if wire.CodeOf(err) != wire.Code_MIGRATION_ENDED {
		t.Fatalf("%v", err)
	}
	w.forgotten("b")
	send := &wire.SendSessionReq{Migration: mv.m, TargetAddr: "b"}
	if _, err := mv.from.Source().SendSession(context.Background(), send); wire.CodeOf(err) != wire.Code_MIGRATION_ENDED {
		t.Fatalf("%v", err)
	}
}

// TestCallsAfterThePivot: what comes late, or twice, leaves nothing behind.
func TestCallsAfterThePivot(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	var twice *wire.TransferReq
	w.transfer = func(next func(context.Context) (*wire.TransferResp, error), req *wire.TransferReq) (*wire.TransferResp, error) {
		twice = req
		return next(context.Background())
	}
	ch := mv.sendSession(c)
	mv.moved(ch)
	warm.pivoted(mv.m.GetSourceEpoch())
	w.log.Flush()
	if err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m, Attached: true}); wire.CodeOf(err) != wire.Code_MIGRATION_ENDED {
		t.Fatalf("%v", err)
	}
	if resp, err := mv.to.Target().Transfer(context.Background(), twice); err != nil || !proto.Equal(resp.GetMigration(), mv.logged()) {
		t.Fatalf("%v %v: the outcome is not returned again", resp, err)
	}
	if left := w.workers["b"].target.Pending().Moves; left != 0 {
		t.Fatalf("the target expects %d migrations", left)
	}
	warm.ok(warm.write("incr", "n"), "1")
}

// TestSendSessionTwice: two directors. One freeze, one pivot.
func TestSendSessionTwice(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	p := pivot.Next(t)
	mv.failed(mv.sendSession(c), wire.Code_FROZEN)
	p.Apply().Answer()
	mv.moved(ch)
	warm.pivoted(mv.m.GetSourceEpoch())
	mv.failed(mv.sendSession(c), wire.Code_MIGRATION_ENDED)
	warm.ok(warm.write("incr", "n"), "1")
}

// TestCloseOfANodeMidMove lets no goroutine behind, at either end.
func TestCloseOfANodeMidMove(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	warm := mv.invite(c)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	pivot.Next(t)
	w.workers["a"].Close()
	w.workers["b"].Close()
	c.bye(wire.Code_SHUTTING_DOWN)
	warm.bye(wire.Code_MIGRATION_ENDED)
	if h := mv.wait(ch); h.err == nil {
		t.Fatalf("%v", h.resp)
	}
}

// TestStopDuringAMoveReportsNoMove: the move notices the stop before Close has reached its session.
func TestStopDuringAMoveReportsNoMove(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	mv.invite(c)
	pivot := w.log.Hold(func(c *wire.Command) bool { return isPivot(c) || isAbort(c) })
	ch := mv.sendSession(c)
	pivot.Next(t)
	w.workers["a"].cancel()
	mv.wait(ch)
	c.bye(wire.Code_SHUTTING_DOWN)
}

// TestObserveOthers: what is not this worker's costs nothing.
func TestObserveOthers(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	w.workers["a"].Observe([]state.Event{
		{Kind: state.EventSession, Session: "x"}, {Kind: state.EventMigration, Migration: 5},
		{Kind: state.EventWorker, Worker: "a"}, {Kind: state.EventRestored},
	})
	c.ok(c.write("incr", "n"), "1")
}

// TestFormerStreamDetachesNobody: each pivot counts attachments from one, so that a
// stream of a former stay, which ends late, had the number of the present one.
func TestFormerStreamDetachesNobody(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	move := func(from, to string) {
		mv := w.begin("s", from, to)
		warm := mv.invite(c)
		mv.moved(mv.sendSession(c))
		warm.pivoted(mv.m.GetSourceEpoch())
		c = warm
	}
	move("a", "b")
	former := c
	former.link.unseen.Lock()
	move("b", "a")
	move("a", "b")
	former.link.unseen.Unlock()
	former.hangUp()
	<-former.served
	w.idle("b", "s")
	if n := len(w.row("s").GetAttachments()); n != 1 {
		t.Fatalf("%d attachments", n)
	}
	c.ok(c.write("incr", "n"), "1")
}

// TestOwnAttachUnderAFreezeDisplacesNobody: a client that looked for its owner while
// that was only slow goes on over the stream that it has.
func TestOwnAttachUnderAFreezeDisplacesNobody(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	mv := w.begin("s", "a", "b")
	mv.invite(c)
	attach := w.log.Hold(isAttach)
	second := *c
	second.attach("a", false)
	p := attach.Next(t)
	pivot := w.log.Hold(isPivot)
	ch := mv.sendSession(c)
	s := w.workers["a"].findSession("s")
	rig.ShortTimeout.Eventually(t, "frozen", func() bool { s.mu.Lock(); defer s.mu.Unlock(); return s.freeze != nil })
	p.Apply().Answer()
	second.bye(wire.Code_FROZEN)
	pv := pivot.Next(t)
	mv.abort()
	pv.Apply().Answer()
	mv.failed(ch, wire.Code_MIGRATION_ENDED)
	c.unfrozen()
	c.ok(c.write("incr", "n"), "1")
	c.hangUp()
	rig.ShortTimeout.Eventually(t, "detached", func() bool { return len(w.row("s").GetAttachments()) == 0 })
}

// TestAttachBehindTheClaimIsClosed: an Attach during a freeze may reach the log after
// the claim that ends the freeze. No stream belongs to it then.
func TestAttachBehindTheClaimIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, mv, p := attachesInAMove(t)
		w.leases.grant("a", time.Second) // otherwise the wait for the abort is a stall
		abort := w.log.Hold(isAbort)
		ch := mv.sendSession()
		var a *memlog.Proposal
		w.clock.waitFor(t, handler.FreezeGrace/4, func() bool {
			select {
			case a = <-abort.Held():
			default:
			}
			return a != nil
		})
		a.Apply()
		p.Apply().Answer()
		c.bye(wire.Code_FROZEN)
		a.Answer()
		abort.Next(t).Apply().Answer()
		mv.failed(ch, wire.Code_OVERLOADED)
		rig.ShortTimeout.Eventually(t, "detached", func() bool { return len(w.row("s").GetAttachments()) == 0 })
		w.clock.run(aftermath + sweepEvery)
		w.forgotten("a")
	})
}
