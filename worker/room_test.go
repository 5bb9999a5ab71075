package worker

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// pushes sends the client's nth message to its session, and waits until it is committed.
func (c *client) pushes(n uint64) {
	c.t.Helper()
	c.seq++
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{
		Seq: c.seq, Prev: c.last, Ack: c.seq, PushAck: n - 1, Method: "push", Payload: fmt.Append(nil, n),
	}}})
	c.last = c.seq
	c.ok(c.seq, "")
}

// TestSlowMember: a member of a shared session that does not receive holds up no other. It
// is sent what the session keeps for one, and goes on behind a gap once it receives again.
func TestSlowMember(t *testing.T) {
	w := newWorld(t, "w1")
	sender := w.open("w1", "room", true)
	member := func() *client {
		c := w.newClient("room", sender.secret)
		c.attach("w1", true)
		c.attached()
		return c
	}
	slow, fast := member(), member()
	push := func(c *client) *wire.PushFrame {
		return c.until("a push", func(f *wire.ServerFrame) bool { return f.GetPush() != nil }).GetPush()
	}
	const messages = 3 * wire.OutboxMax
	for n := uint64(1); n <= messages; n++ {
		sender.pushes(n)
		if p := push(fast); p.GetSeq() != n || string(p.GetPayload()) != fmt.Sprint(n) {
			t.Fatalf("message %d came as %v", n, p)
		}
		fast.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: n}}})
	}
	for n := uint64(1); n <= wire.OutboxMax; n++ {
		if p := push(slow); p.GetSeq() != n {
			t.Fatalf("the slow member got %d instead of %d", p.GetSeq(), n)
		}
	}
	w.idle("w1", "room")
	slow.silent()
	slow.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: wire.OutboxMax}}})
	if p := push(slow); p.GetSeq() != messages-wire.OutboxMax+1 {
		t.Fatalf("the slow member goes on at %d", p.GetSeq())
	}
}

// TestRoomAcknowledges: the outbox of a room is emptied by few commands, not by one for each
// member and message.
func TestRoomAcknowledges(t *testing.T) {
	w := newWorld(t, "w1")
	sender := w.open("w1", "room", true)
	members := []*client{sender}
	for range 7 {
		c := w.newClient("room", sender.secret)
		c.attach("w1", true)
		c.attached()
		members = append(members, c)
	}
	const messages = wire.OutboxMax
	before := w.entries()
	for n := uint64(1); n <= messages; n++ {
		sender.pushes(n)
		for _, c := range members {
			c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: n}}})
			c.taken()
		}
	}
	w.idle("w1", "room")
	if left := len(w.row("room").GetOutbox()); left >= jointAckPushesMin {
		t.Errorf("%d pushes are left that all members have received", left)
	}
	if entries := w.entries() - before - messages; entries > 2*messages/jointAckPushesMin {
		t.Errorf("%d messages took %d entries for acknowledgements", messages, entries)
	}
}

// entries returns how many entries the log has.
func (w *world) entries() (n uint64) {
	w.log.View(func(st *state.Reader) { n = st.Index() })
	return n
}

// TestSlowClient: the one client of a session is not sent more than the session keeps, either,
// when a node pushes.
func TestSlowClient(t *testing.T) {
	w := newWorld(t, "w1")
	slow, wk := w.open("w1", "s", false), w.workers["w1"]
	const messages = 3 * wire.OutboxMax
	for n := uint64(1); n <= messages; n++ {
		w.mustCallFromNode(wk.cfg.ID, "s", &wire.NodeCall{Seq: n, Method: wire.PushMethod})
	}
	for n := uint64(1); n <= wire.OutboxMax; n++ {
		if f := slow.next(); f.GetPush().GetSeq() != n {
			t.Fatalf("%v instead of push %d", f, n)
		}
	}
	slow.silent()
	slow.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: wire.OutboxMax}}})
	if f := slow.next(); f.GetPush().GetSeq() != messages-wire.OutboxMax+1 {
		t.Fatalf("the client goes on with %v", f)
	}
}
