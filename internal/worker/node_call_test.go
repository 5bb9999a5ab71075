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
	mustCallFromNode(t, wk, "s", &wire.NodeCall{Seq: 1, Method: "put", Payload: []byte("k=v")})
	if left() {
		t.Error("the session is not kept for the next call")
	}
	eventually(t, "the session leaves memory after a call", func() bool {
		w.clock.advance(sweepEvery)
		return left()
	})
}

// mustCallFromNode sends calls to a session in one request, from the worker's own node. All
// must succeed.
func mustCallFromNode(t *testing.T, wk *Worker, session string, calls ...*wire.NodeCall) {
	t.Helper()
	resp, err := wk.Backend().Serve(t.Context(), wk.cfg.ID, &wire.CallReq{Session: session, Incarnation: wk.Incarnation(), Calls: calls})
	if err != nil || len(resp.GetReplies()) != len(calls) {
		t.Fatal(resp, err)
	}
	for _, r := range resp.GetReplies() {
		if r.GetCode() != wire.Code_OK {
			t.Fatal(r)
		}
	}
}
