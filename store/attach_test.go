package store

import (
	"fmt"
	"math"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// S7: an Attach with an old number, and a Detach of an attachment that is not current,
// change nothing.
func TestAttachNumbers(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	first := h.attachCmd("s", "c", 1)
	row := h.ok(first).Row
	if len(row.Attachments) != 1 || row.ExpiresUs != 0 || row.AttachHigh != 1 || len(row.Clients) != 1 {
		t.Fatalf("row %v", row)
	}
	if got := h.duplicate(first); got.Row == nil {
		t.Fatal("a retried Attach returns the row")
	}
	h.refuse(wire.Code_NOT_ATTACHED, h.attachCmd("s", "other", 1))
	h.ok(h.attachCmd("s", "d", 5))
	h.refuse(wire.Code_NOT_ATTACHED, first)                    // delayed
	h.refuse(wire.Code_NOT_ATTACHED, h.attachCmd("s", "c", 4)) // a gap is not an invitation
	h.duplicate(h.detachCmd("s", 1))                           // delayed Detach of a former attachment
	if got := h.row("s").Attachments; len(got) != 1 || got[0].Number != 5 {
		t.Fatalf("attachments %v", got)
	}
	detach := h.detachCmd("s", 5)
	h.ok(detach)
	h.duplicate(detach)
	h.refuse(wire.Code_NOT_ATTACHED, h.attachCmd("s", "d", 5)) // a delayed Attach after the Detach
	if r := h.row("s"); len(r.Attachments) != 0 || r.ExpiresUs != h.time+ttl {
		t.Fatalf("row %v", r)
	}
	h.ok(h.attachCmd("s", "d", 6))
	h.refuse(wire.Code_BAD_REQUEST, h.attachCmd("s", "", 7))
	h.refuse(wire.Code_BAD_REQUEST, h.attachCmd("s", "12345678901234567", 7))
	h.refuse(wire.Code_BAD_REQUEST, h.attachCmd("s", "d", 0))
}

func TestDisplaced(t *testing.T) {
	h := newHarness(t).attached()
	write := h.writeCmd("s", "c", 1, 0, put("k", "v"))
	h.ok(write)
	h.ok(h.attachCmd("s", "d", 2))
	// A displaced client and its successor never get each other's replies.
	h.refuse(wire.Code_DISPLACED, write)
	h.refuse(wire.Code_DISPLACED, h.cancelCmd("s", "c", 2, 1))
	h.refuse(wire.Code_DISPLACED, h.ackCmd("s", "c", 2, 0))
	res := h.ok(h.writeCmd("s", "d", 1, 0, put("k", "w")))
	if res.Duplicate {
		t.Fatal("one client's seq is taken for another's")
	}
	h.ok(h.detachCmd("s", 2))
	h.refuse(wire.Code_NOT_ATTACHED, h.writeCmd("s", "d", 2, 1))
	h.refuse(wire.Code_NOT_ATTACHED, write)
}

// A client that was away while another attached is displaced when it comes back by
// itself, also if the owner has changed or the other has left. Only a fresh Attach takes the
// session.
func TestReturningClientDisplacesNobody(t *testing.T) {
	returns := func(c *wire.Command) { c.GetAttach().Fresh, c.GetAttach().Returns = false, true }
	h := newHarness(t).attached()
	h.ok(with(h.attachCmd("s", "c", 2), returns)) // no other attached in between
	h.ok(h.attachCmd("s", "d", 3))
	h.refuse(wire.Code_DISPLACED, with(h.attachCmd("s", "c", 4), returns))
	h.ok(fenceCmd(h.owner("w1")))
	h.ok(h.assignCmd("s", "w2"))
	h.refuse(wire.Code_DISPLACED, with(h.attachCmd("s", "c", 1), returns))
	h.ok(with(h.attachCmd("s", "d", 1), returns))
	h.ok(h.detachCmd("s", 1))
	h.refuse(wire.Code_DISPLACED, with(h.attachCmd("s", "c", 2), returns))
	h.ok(h.attachCmd("s", "c", 2))

	h = newHarness(t)
	h.openShared("s", "w1")
	h.ok(h.attachCmd("s", "c", 1))
	h.ok(h.attachCmd("s", "d", 2))
	h.ok(with(h.attachCmd("s", "c", 3), returns))
}

func TestShared(t *testing.T) {
	h := newHarness(t)
	h.openShared("s", "w1")
	h.ok(h.attachCmd("s", "c", 1))
	h.ok(h.attachCmd("s", "d", 2))
	h.ok(h.attachCmd("s", "c", 3)) // again, elsewhere: one attachment an instance
	r := h.row("s")
	if len(r.Attachments) != 2 || r.Attachments[0].Number != 2 || r.Attachments[1].Number != 3 {
		t.Fatalf("attachments %v", r.Attachments)
	}
	h.ok(h.detachCmd("s", 2))
	if h.row("s").ExpiresUs != 0 {
		t.Fatal("it is detached only when none is left")
	}
	h.refuse(wire.Code_NOT_ATTACHED, h.writeCmd("s", "d", 1, 0))
	h.ok(h.detachCmd("s", 3))
	if h.row("s").ExpiresUs == 0 {
		t.Fatal("it is detached now")
	}
}

func TestClientGone(t *testing.T) {
	h := newHarness(t).attached()
	known := with(h.attachCmd("s", "c", 2), func(c *wire.Command) { c.GetAttach().Fresh = false })
	h.ok(known)
	unknown := with(h.attachCmd("s", "x", 3), func(c *wire.Command) { c.GetAttach().Fresh = false })
	h.refuse(wire.Code_CLIENT_GONE, unknown)
}

func TestWindowsAreBounded(t *testing.T) {
	h := newHarness(t)
	h.openShared("s", "w1")
	for i := range wire.ClientWindowsMax {
		h.ok(h.attachCmd("s", fmt.Sprintf("c%02d", i), uint64(i)+1))
	}
	n := uint64(wire.ClientWindowsMax)
	h.refuse(wire.Code_TOO_MANY, h.attachCmd("s", "more", n+1))
	// c07 and c03 leave; c03 attached first, and gives way.
	h.ok(h.writeCmd("s", "c03", 1, 0, put("k", "v")))
	h.ok(h.detachCmd("s", 8))
	h.ok(h.detachCmd("s", 4))
	h.ok(h.attachCmd("s", "more", n+1))
	back := func(client string, number uint64) *wire.Command {
		return with(h.attachCmd("s", client, number), func(c *wire.Command) { c.GetAttach().Fresh = false })
	}
	h.refuse(wire.Code_CLIENT_GONE, back("c03", n+2))
	h.ok(back("c07", n+2))
}

// A long-lived session does not grow as clients replace each other and calling nodes
// restart.
func TestSessionsDoNotGrowWithTheirVisitors(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	returns := func(c *wire.Command) { c.GetAttach().Fresh, c.GetAttach().Returns = false, true }
	for n := uint64(1); n < 10; n++ {
		page := fmt.Sprint("page ", n)
		h.ok(h.attachCmd("s", page, n))
		h.ok(h.writeCmd("s", page, 1, 0, put("k", "v")))
		h.register("w2", fmt.Sprint("start ", n), h.owner("w2").Incarnation)
		call := with(h.writeCmd("s", "", n, 0), func(c *wire.Command) {
			c.GetWrite().Origin = fromNode(&wire.NodeOrigin{Caller: h.owner("w2"), Seq: n})
		})
		h.ok(call)
		if got := h.row("s").Clients; len(got) != 2 {
			t.Fatalf("after %d visits and restarts the session keeps the replies to %d clients and nodes: %v", n, len(got), got)
		}
		h.duplicate(call)
		if n > 1 {
			h.refuse(wire.Code_DISPLACED, with(h.attachCmd("s", fmt.Sprint("page ", n-1), n+1), returns))
		}
	}
}

// The first owner change ends all attachments, so the new owner numbers from 1.
func TestDroppedWindowLeavesNoReply(t *testing.T) {
	h := newHarness(t).attached()
	before := h.row("s").Bytes
	h.ok(h.writeCmd("s", "c", math.MaxUint64, 0))
	h.ok(h.attachCmd("s", "d", 2))
	if after := h.row("s").Bytes; after != before {
		t.Errorf("the session has %d bytes, and had %d", after, before)
	}
}

func TestNumbersStartAnewWithTheEpoch(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(h.attachCmd("s", "c", 9))
	h.ok(fenceCmd(h.owner("w1")))
	h.ok(h.assignCmd("s", "w2"))
	h.refuse(wire.Code_NOT_ATTACHED, h.writeCmd("s", "c", 1, 0))
	h.ok(h.attachCmd("s", "c", 1))
}

// A guest displaces no client and is not displaced, and the outbox does not wait for it.
func TestGuests(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	attachGuest := func(client string, number uint64) {
		c := h.attachCmd("s", client, number)
		c.GetAttach().Guest, c.GetAttach().Returns = true, true
		h.ok(c)
	}
	attachGuest("tab 1", 1)
	attachGuest("tab 2", 2)
	if h.s.Header("s").Pushes.Held {
		t.Error("the outbox is held for guests")
	}
	h.ok(h.attachCmd("s", "c", 3))
	h.ok(h.attachCmd("s", "d", 4))
	attachGuest("tab 1", 5)
	if r := h.row("s"); len(r.Attachments) != 3 || len(r.Clients) != 3 || h.s.Header("s").IsAttached("c") {
		t.Fatalf("attachments %v, windows %v", r.Attachments, r.Clients)
	}

	for seq := uint64(1); seq <= 2; seq++ { // more than fit the outbox
		c := h.writeCmd("s", "tab 2", seq, seq-1)
		c.GetWrite().Pushes = make([][]byte, wire.OutboxMax)
		h.ok(c)
	}
	h.ok(h.ackCmd("s", "d", 0, 2*wire.OutboxMax))
	if n := len(h.row("s").Outbox); n != 0 {
		t.Errorf("%d pushes wait for guests", n)
	}

	leave := h.detachCmd("s", 2)
	leave.GetDetach().Forget = true
	h.ok(leave)
	if h.s.Header("s").Window("tab 2") != nil {
		t.Error("a guest that has left keeps its window")
	}
}

// P3: a client's acknowledgement releases its replies, so it can call for ever. A late copy of such a call does not run again.
func TestReleasedCallDoesNotRunAgain(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	attach := h.attachCmd("s", "page", 1)
	attach.GetAttach().Guest = true
	h.ok(attach)
	const calls = 4 * wire.RepliesMax
	for seq := uint64(1); seq <= calls; seq++ {
		c := h.writeCmd("s", "page", seq, seq-1)
		c.GetWrite().GetClient().Ack = seq
		h.ok(c)
	}
	h.ok(h.ackCmd("s", "page", calls+1, 0))
	if kept := h.s.Header("s").Window("page").Replies; kept.Count != 0 {
		t.Errorf("the session keeps %v", kept)
	}
	h.refuse(wire.Code_REPLY_GONE, h.writeCmd("s", "page", 1, 0))
	h.refuse(wire.Code_REPLY_GONE, h.writeCmd("s", "page", calls, calls-1))
}
