package worker

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestGrantExpires(t *testing.T) {
	w := newWorld(t, "a")
	c := w.newClient("s", w.open("a", "s", true).secret)
	c.who.Grant = &wire.Grant{ExpiresUs: w.clock.Wall().Add(time.Hour).UnixMicro()}
	c.attach("a", true)
	c.attached()
	w.clock.advance(time.Hour)
	c.bye(wire.Code_TOKEN_EXPIRED)
}

// The token of a move is the same for all members, so it does not stand for one of them.
func TestMoveNeedsAPass(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", true)
	c.who.Grant = &wire.Grant{}
	mv := w.begin("s", "a", "b")
	c.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: "s", Instance: c.instance, Token: mv.token[:], Migration: mv.m.GetId(), Epoch: mv.m.GetSourceEpoch(),
	}}})
	if f := c.next(); f.GetBye().GetCode() != wire.Code_NOT_AUTHORISED {
		t.Fatalf("%v", f)
	}
}

// A room may be closed and opened again before its owner has noticed. Its listeners are not
// carried over: the new room has other pushes, and may have another secret.
func TestListenerOfAFormerSession(t *testing.T) {
	w := newWorld(t, "a")
	listener := w.newClient("s", w.open("a", "s", true).secret)
	listener.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: "s", Instance: listener.instance, Secret: listener.secret, Fresh: true, Listen: true,
	}}})
	listener.attached()
	w.idle("a", "s")
	row, s := w.row("s"), w.workers["a"].findSession("s")
	row.Epoch++
	row.FirstEpoch = row.GetEpoch()
	s.mu.Lock()
	s.rebuildActivation(&wire.Result{Row: row, Position: s.act.last + 1})
	s.mu.Unlock()
	listener.bye(wire.Code_MOVED)
}

// A member whose grant has expired keeps its presence for longer than one that has only lost its connection.
func TestPresenceOutlastsARenewal(t *testing.T) {
	w := newWorld(t, "a")
	secret := w.open("a", "s", true).secret
	c := w.newClient("s", secret)
	c.who.Grant = &wire.Grant{ExpiresUs: w.clock.Wall().Add(time.Second).UnixMicro()}
	c.attach("a", true)
	c.attached()
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Signal{Signal: &wire.Signal{Payload: []byte("1")}}})
	c.taken()
	w.clock.advance(time.Second)
	c.bye(wire.Code_TOKEN_EXPIRED)
	w.idle("a", "s") // the grace begins after the Bye

	w.clock.advance(RenewalGrace - time.Second)
	other := w.newClient("s", secret)
	other.attach("a", true)
	other.attached()
	other.send(&wire.ClientFrame{Kind: &wire.ClientFrame_SignalsWanted{SignalsWanted: &wire.SignalsWanted{}}})
	other.taken()
	nextSignals := func() []*wire.Signal {
		w.clock.advance(100 * time.Millisecond) // for the room's next flush
		return other.until("signals", func(f *wire.ServerFrame) bool { return f.GetSignals() != nil }).GetSignals().GetSignals()
	}
	if present := nextSignals(); len(present) != 1 || string(present[0].GetPayload()) != "1" {
		t.Fatalf("the presence during the renewal is %v", present)
	}
	w.clock.advance(time.Second)
	if changes := nextSignals(); len(changes) != 1 || len(changes[0].GetPayload()) != 0 {
		t.Errorf("the presence after the grace is %v", changes)
	}
}
