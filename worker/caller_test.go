package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

func cancelOf(seq, prev uint64) *wire.ClientFrame {
	return &wire.ClientFrame{Kind: &wire.ClientFrame_Cancel{Cancel: &wire.CancelReq{Seq: seq, Prev: prev}}}
}

// stubborn registers a method that writes whatever its context says, once the test
// lets it return.
func (w *world) stubborn() {
	w.mux.Handle("stubborn", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		w.running <- struct{}{}
		<-w.block
		return nil, tx.Put("k", []byte("late"))
	})
}

func (c *client) resolvedAs(seq uint64, code wire.Code) {
	c.t.Helper()
	if r := c.response(seq); r.GetCode() != code || !r.GetSettled() {
		c.t.Fatalf("%v, want it settled as %v", r, code)
	}
}

// TestHandlerEndsWithItsCaller: the context ends, the session goes on, and nothing
// of the call is left, not even for a handler that then returns without an error.
func TestHandlerEndsWithItsCaller(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	seq := c.write("block", "x")
	<-w.running
	c.send(cancelOf(seq, 0))
	c.resolvedAs(seq, wire.Code_CANCELLED)
	c.ok(c.query("get", "blocked"), "none")
	c.ok(c.write("incr", "n"), "1")
	c.request(seq, 0, "block", "x") // the same request again gets the first reply
	c.resolvedAs(seq, wire.Code_CANCELLED)
}

// TestAbandonedHandlerHoldsUpNoQuery, of any client, though it ignores its context.
// What it returns in the end is dropped, since the queries were answered without it.
func TestAbandonedHandlerHoldsUpNoQuery(t *testing.T) {
	w := newWorld(t, "a")
	w.stubborn()
	c := w.open("a", "s", true)
	other := w.newClient("s", c.secret)
	other.attach("a", true)
	other.attached()
	seq := c.write("stubborn", "")
	<-w.running
	early := c.query("get", "k")
	c.taken()
	c.silent()
	c.send(cancelOf(seq, 0))
	c.ok(early, "none")
	c.ok(c.query("get", "k"), "none")
	other.ok(other.query("get", "k"), "none")
	close(w.block)
	c.resolvedAs(seq, wire.Code_CANCELLED)
	c.ok(c.query("get", "k"), "none")
}

// TestHandlerEndsAtItsDeadline, without a word from the client.
func TestHandlerEndsAtItsDeadline(t *testing.T) {
	w := newWorld(t, "a")
	ended := make(chan time.Duration, 1)
	w.mux.Handle("wait", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		began := time.Now()
		<-tx.Context().Done()
		ended <- time.Since(began)
		return nil, tx.Context().Err()
	})
	r := &request{caller: caller{expires: w.clock.Now() + time.Minute}, method: "wait"}
	synctest.Test(t, func(t *testing.T) {
		wk := New(Config{App: w.mux, Clock: w.clock, Peers: peers{w}})
		defer wk.Wait()
		defer wk.Close()
		if reply := wk.testBatch().runTestRequest(r).GetReply(); reply.GetCode() != wire.Code_DEADLINE_EXCEEDED {
			t.Errorf("%v", reply)
		}
	})
	if d := <-ended; d != time.Minute {
		t.Errorf("the context ended after %v", d)
	}
}

// TestStoppedNodeCommitsNoFailure: a handler that fails because its node stops has
// no outcome. The next owner runs the call.
func TestStoppedNodeCommitsNoFailure(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.mux.Handle("ask", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		w.running <- struct{}{}
		select {
		case <-w.block:
			return []byte("done"), nil
		case <-tx.Context().Done():
			return nil, tx.Context().Err()
		}
	})
	c := w.open("a", "s", false)
	seq := c.write("ask", "")
	<-w.running
	w.workers["a"].Close()
	c.bye(wire.Code_SHUTTING_DOWN)
	w.idle("a", "s")
	close(w.block)
	w.fence("a")
	c.attach("b", false)
	c.attached()
	c.request(seq, 0, "ask", "")
	c.ok(seq, "done")
}

// TestSlowQueryHoldsUpNothing of its client, and ends with it: when the client
// gives it up, and when the client is disconnected.
func TestSlowQueryHoldsUpNothing(t *testing.T) {
	w := newWorld(t, "a")
	ended := make(chan struct{})
	w.mux.HandleRead("wait", func(v *handler.View, _ []byte) ([]byte, error) {
		w.running <- struct{}{}
		<-v.Context().Done()
		ended <- struct{}{}
		return nil, v.Context().Err()
	})
	c := w.open("a", "s", false)
	first := c.query("wait", "")
	c.query("wait", "")
	<-w.running
	<-w.running
	c.ok(c.write("incr", "n"), "1")
	c.ok(c.query("get", "n"), "1")
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Query: first}}})
	<-ended
	c.hangUp()
	<-ended
}

// TestClientsDoNotPileUpBehindAHandler that never returns: one that tries again and again to
// attach leaves nothing behind.
func TestClientsDoNotPileUpBehindAHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a")
		w.stubborn()
		c := w.open("a", "s", false)
		c.write("stubborn", "")
		<-w.running
		reloaded := w.newClient("s", c.secret)
		reloaded.attach("a", true)
		w.clock.waitFor(t, attachQueueTimeout/4, func() bool { return len(reloaded.link.out) > 0 })
		reloaded.bye(wire.Code_RETRY)
		<-reloaded.served
		s := w.workers["a"].findSession("s")
		s.mu.Lock()
		if len(s.ops) > 0 {
			t.Errorf("%d attachments wait for the handler", len(s.ops))
		}
		s.mu.Unlock()
		close(w.block)
		reloaded.attach("a", true)
		reloaded.attached()
	})
}
