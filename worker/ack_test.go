package worker

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestPushAckDuringACall: what a client has received counts also if it says so while its next
// call runs. Otherwise the next client of the session would get these pushes again.
func TestPushAckDuringACall(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	c.write("push", "one")
	push := c.until("Push", func(f *wire.ServerFrame) bool { return f.GetPush() != nil }).GetPush()
	c.write("block", "x")
	<-w.running
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: push.GetSeq(), Ack: 2}}})
	c.taken()
	close(w.block)
	c.response(2)
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Detach{Detach: &wire.DetachReq{}}})
	c.bye(wire.Code_OK)
	if left := w.row("s").GetOutbox(); len(left) > 0 {
		t.Fatalf("the next client gets %v again", left)
	}
}
