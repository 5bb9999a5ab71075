package worker

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestRelayEndsWithTheOwner: the owner's process is dead or stopped, so it ends no stream
// itself. The node between knows by the log, and sends the client on.
func TestRelayEndsWithTheOwner(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	relayed := func() {
		c.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "s", Instance: c.instance, Secret: c.secret, Relay: true,
		}}})
	}
	relayed()
	c.attached()
	w.procs["a"].stop()
	w.fence("a")
	c.bye(wire.Code_RETRY)
	relayed()
	if at := c.attached(); at.GetNode().GetId() != "b" {
		t.Fatalf("served by %v", at.GetNode())
	}
	w.procs["a"].goOn()
	w.procs["a"].hear(func() int { return fromLocal })
}
