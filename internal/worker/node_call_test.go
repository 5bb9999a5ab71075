package worker

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestCalledSessionsLeaveMemory calls a session without clients, as a node does that pushes to
// all users.
func TestCalledSessionsLeaveMemory(t *testing.T) {
	w := newWorld(t, "w1")
	w.open("w1", "s", false).hangUp()
	wk := w.workers["w1"]
	left := func() bool { return wk.Sessions() == 0 }
	eventually(t, "the session leaves memory", left)
	reply, err := wk.Call(t.Context(), wk.selfAsOwner(), &wire.CallReq{Session: "s", Seq: 1, Method: "put", Payload: []byte("k=v")})
	if err != nil || reply.GetCode() != wire.Code_OK {
		t.Fatal(reply, err)
	}
	eventually(t, "the session leaves memory after a call", left)
}
