package worker

import (
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestOpenAtADrainingNode: the session is another's from the start, and is there before
// its client is sent on: a relay can bring a client to a session, and open none.
func TestOpenAtADrainingNode(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.must(&wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
		Nonce: fresh(16), Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: "a", By: "operator",
	}}})
	c := w.newClient("s", fresh(32))
	c.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
		Session: "s", Secret: c.secret, Nonce: fresh(16), Instance: c.instance,
	}}})
	to := c.next().GetRedirect()
	row := w.row("s")
	if to.GetOwner().GetId() != "b" || row.GetOwner().GetWorker() != "b" || to.GetEpoch() != row.GetEpoch() || row.GetEpoch() == 0 {
		t.Fatalf("sent to %v; the session is %v", to, row)
	}
	c.attach("b", true)
	c.attached()
	c.ok(c.write("put", "k=1"), "k")
}

// TestSharedSessionIsFull checks that a session with as many clients as it may have
// refuses the next one with the reason.
func TestSharedSessionIsFull(t *testing.T) {
	w := newWorld(t, "a")
	first := w.open("a", "s", true)
	for range wire.ClientWindowsMax - 1 {
		c := w.newClient("s", first.secret)
		c.attach("a", true)
		c.attached()
	}
	c := w.newClient("s", first.secret)
	c.attach("a", true)
	b := c.until("Bye", func(f *wire.ServerFrame) bool { return f.GetBye() != nil }).GetBye()
	if b.GetCode() != wire.Code_TOO_MANY || !strings.Contains(b.GetMessage(), "64 clients") {
		t.Errorf("the client is refused with %v", b)
	}
}

// TestOpenAtADrainingNodeAvoidsTheDead checks that a draining node gives no new session
// to a node that has just died, which the log still holds for active.
func TestOpenAtADrainingNodeAvoidsTheDead(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.dead = "b"
	w.must(&wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
		Nonce: fresh(16), Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: "a", By: "operator",
	}}})
	for i := range 8 {
		c := w.newClient(fmt.Sprint("s", i), fresh(32))
		c.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
			Session: c.session, Secret: c.secret, Nonce: fresh(16), Instance: c.instance,
		}}})
		if to := c.next().GetRedirect().GetOwner().GetId(); to != "c" {
			t.Errorf("%s is sent to %q", c.session, to)
		}
	}
}
