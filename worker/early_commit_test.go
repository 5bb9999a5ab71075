package worker

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// finishHandler lets the running handler of "block" return, and waits for all that follows from it.
func (w *world) finishHandler() {
	w.block <- struct{}{}
	synctest.Wait()
}

// beginEarlyCommit waits until a handler of "block" runs, and lets its batch's time pass.
func (w *world) beginEarlyCommit() {
	<-w.running
	w.clock.advance(batchTime)
	synctest.Wait()
}

// queueBehind returns a client of a shared session, whose actor is busy until finishHandler. The requests
// that arrive meanwhile form one batch.
func queueBehind(w *world) *client {
	c := w.open("a", "s", true)
	c.write("block", "")
	<-w.running
	return c
}

func slowCalls(first, n int) *wire.CallReq {
	req := &wire.CallReq{}
	for i := range n {
		req.Calls = append(req.Calls, &wire.NodeCall{Seq: uint64(first + i), Method: "block", Payload: fmt.Append(nil, first+i)})
	}
	return req
}

// TestReplyDoesNotWaitForLaterHandlers: the calls before a slow handler commit while it runs.
func TestReplyDoesNotWaitForLaterHandlers(t *testing.T) {
	t.Run("client", inBubble(func(t *testing.T) {
		w := newWorld(t, "a")
		c := queueBehind(w)
		fast, slow, last := c.write("incr", "n"), c.write("block", "slow"), c.write("incr", "n")
		synctest.Wait()
		w.finishHandler()
		w.beginEarlyCommit()
		c.ok(fast, "1")
		w.finishHandler()
		c.ok(slow, "slow")
		c.ok(last, "2")
	}))
	t.Run("node", inBubble(func(t *testing.T) {
		w := newWorld(t, "a", "b")
		req := slowCalls(1, 5)
		done := w.sendAfterOpen(req)
		<-w.running
		w.finishHandler()
		w.beginEarlyCommit()
		resp := <-done
		wantOutcomes(t, resp, wire.Code_OK, "1")
		if resp.GetDropped() != 3 {
			t.Errorf("%d calls were dropped, want the 3 that have not begun", resp.GetDropped())
		}
		done = w.sendFromNode("b", "a", slowCalls(2, 1))
		w.finishHandler()
		wantOutcomes(t, <-done, wire.Code_OK, "2") // from the dedup window: the handler does not run again
	}))
}

func (w *world) sendAfterOpen(req *wire.CallReq) <-chan *wire.CallResp {
	w.open("a", "s", true)
	return w.sendFromNode("b", "a", req)
}

// TestEarlyCommitIsRefused: the handler that has run beside it saw changes that do not exist, so it runs again.
func TestEarlyCommitIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b", "c")
		queueBehind(w)
		w.mux.Handle("blockget", func(tx *handler.Tx, key []byte) ([]byte, error) {
			value, _ := tx.Get(string(key))
			w.running <- struct{}{}
			<-w.block
			return value, nil
		})
		refused := w.sendFromNode("b", "a", increments(1))
		synctest.Wait()
		done := w.sendFromNode("c", "a", &wire.CallReq{Calls: []*wire.NodeCall{{Seq: 1, Method: "blockget", Payload: []byte("n")}}})
		synctest.Wait()
		w.finishHandler()
		w.must(
			&wire.Command{
				Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{Id: "b", Incarnation: w.workers["b"].Incarnation()}},
			},
		)
		w.beginEarlyCommit()
		wantOutcomes(t, <-refused, wire.Code_CLIENT_GONE)
		close(w.block)
		wantOutcomes(t, <-done, wire.Code_OK, "")
	})
}

// TestCallersTakeTurns: behind 32 slow calls, each other caller waits for about one of them.
func TestCallersTakeTurns(t *testing.T) {
	for _, slow := range []string{"node", "client"} {
		t.Run(slow, inBubble(func(t *testing.T) {
			w := newWorld(t, "a", "b", "c")
			hog := queueBehind(w)
			if slow == "node" {
				w.sendFromNode("b", "a", slowCalls(1, 32))
			}
			for i := 0; slow == "client" && i < 32; i++ {
				hog.write("block", "")
			}
			synctest.Wait()
			w.finishHandler()
			other := w.newClient("s", hog.secret)
			other.attach("a", true)
			w.beginEarlyCommit()
			w.finishHandler()
			other.attached()
			other.write("put", "client=1")
			w.sendFromNode("c", "a", increments(1))
			synctest.Wait()
			for handlers := 0; w.state("s", "client") != "1" || w.state("s", "n") != "1"; handlers++ {
				if handlers == 2 {
					t.Fatal("the other callers still wait after two slow handlers")
				}
				w.beginEarlyCommit()
				w.finishHandler()
			}
		}))
	}
}
