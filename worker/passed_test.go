package worker

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
)

// closeHeld applies a proposal, has an operator close the session, and answers only when the
// worker has been notified of both.
func (w *world) closeHeld(p *memlog.Proposal, session string) {
	w.t.Helper()
	p.Apply()
	row := w.row(session)
	w.must(
		&wire.Command{Kind: &wire.Command_Close{Close: &wire.CloseSession{Session: session, Epoch: row.GetEpoch(), Owner: row.GetOwner()}}},
	)
	w.log.Flush()
	p.Answer()
}

// TestClosedBeforeItIsServed: an operator closes a session after the log has given it to a
// worker, and before that serves it. Its client must not stay attached to a session that has
// ended, where it would still get answers to queries.
func TestClosedBeforeItIsServed(t *testing.T) {
	t.Run("attached", func(t *testing.T) {
		w := newWorld(t, "a")
		c := w.open("a", "s", false)
		c.hangUp()
		w.idle("a", "s")
		held := w.log.Hold(isAttach)
		c.attach("a", false)
		w.closeHeld(held.Next(t), "s")
		c.bye(wire.Code_SESSION_CLOSED)
		w.forgotten("a")
	})
	t.Run("not moved", func(t *testing.T) {
		w := newWorld(t, "a", "b")
		withLive(w).freeze = func() error { return wire.Errorf(wire.Code_OVERLOADED, "busy") }
		c := w.open("a", "s", false)
		mv := w.begin("s", "a", "b")
		mv.invite(c)
		held := w.log.Hold(isAbort)
		ch := mv.sendSession(c)
		w.closeHeld(held.Next(t), "s")
		mv.failed(ch, wire.Code_OVERLOADED)
		c.bye(wire.Code_SESSION_CLOSED)
		w.forgotten("a")
	})
}
