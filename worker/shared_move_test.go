package worker

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestSharedSessionMovesWithAllItsClients: each goes on at the target by its own
// warm stream, in its own order of seqs, and gets the pushes of all.
func TestSharedSessionMovesWithAllItsClients(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", true)
	other := w.newClient("s", c.secret)
	other.attach("a", true)
	other.attached()
	c.ok(c.write("incr", "n"), "1")
	mv := w.begin("s", "a", "b")
	if err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m, Attached: true}); err != nil {
		t.Fatal(err)
	}
	warm, warmOther := mv.warm(c, mv.token[:]), mv.warm(other, mv.token[:])
	mv.moved(mv.sendSession(c, other))
	warm.pivoted(mv.m.GetSourceEpoch())
	warmOther.pivoted(mv.m.GetSourceEpoch())
	warmOther.ok(warmOther.write("incr", "n"), "2")
	warm.ok(warm.write("push", "hello"), "")
	for _, c := range []*client{warm, warmOther} {
		if f := c.until("push", func(f *wire.ServerFrame) bool { return f.GetPush() != nil }); string(f.GetPush().GetPayload()) != "hello" {
			t.Fatalf("%v", f)
		}
	}
	if n := len(w.row("s").GetAttachments()); n != 2 {
		t.Fatalf("%d attachments", n)
	}
}

// P9: a member that ignores a move, or that has left the target again, does not hold up the
// others. It attaches at the new owner.
func TestSharedSessionMovesWithoutAMember(t *testing.T) {
	for _, wasWarm := range []bool{false, true} {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", true)
		other := w.newClient("s", c.secret)
		other.attach("a", true)
		other.attached()
		other.ok(other.write("incr", "n"), "1")
		mv := w.begin("s", "a", "b")
		if err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m, Attached: true}); err != nil {
			t.Fatal(err)
		}
		warm := mv.warm(c, mv.token[:])
		if wasWarm {
			mv.moved(mv.sendSession(c, other))
		} else {
			mv.moved(mv.sendSession(c))
			other.bye(wire.Code_RETRY)
		}
		warm.pivoted(mv.m.GetSourceEpoch())
		warm.ok(warm.write("incr", "n"), "2")
		other.attach("b", false)
		other.attached()
		other.ok(other.write("incr", "n"), "3")
	}
}

// P7: a pass for an earlier secret, or for an earlier session of the same id, does not follow a move. The target's replica
// may lack the session, so its activation must notice that.
func TestMoveRefusesAFormerPass(t *testing.T) {
	for _, age := range []func(*wire.Grant){func(g *wire.Grant) { g.FirstEpoch-- }, func(g *wire.Grant) { g.SecretVersion++ }} {
		w := newWorld(t, "a", "b")
		if !w.partial.Load() { // a partial row would wait for the replica
			w.replicas["b"].Pause()
		}
		c := w.open("a", "s", true)
		mv := w.begin("s", "a", "b")
		if err := mv.to.Target().Prepare(&wire.PrepareReq{Migration: mv.m, Attached: true}); err != nil {
			t.Fatal(err)
		}
		c.who.Grant = &wire.Grant{Requested: wire.Permission_PERMISSION_CLOSE, FirstEpoch: w.row("s").GetFirstEpoch()}
		age(c.who.Grant)
		warm := mv.warm(c, mv.token[:])
		mv.moved(mv.sendSession(c))
		if f := warm.next(); f.GetBye() == nil {
			t.Errorf("the client gets %v", f)
		}
	}
}
