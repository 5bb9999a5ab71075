package worker

import (
	"errors"
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// testBatch returns a batch of an empty session that the worker does not serve.
func (w *Worker) testBatch() *batch {
	b := &batch{s: newSession(w, "s"), act: newActivation(&wire.SessionRow{}, 0)}
	b.over = handler.NewOverlay(w.app, new(b.act.versionWith(contents{Ordered: b.act.allKeys})), 0)
	return b
}

func (b *batch) runTestRequest(r *request) *wire.Write {
	w, _ := b.invokeHandler(r, "client", "")
	return w
}

// TestKeptTx: a goroutine that goes on after its handler has returned must reach neither the
// writes of the next call, which stand in the same maps, nor the state.
func TestKeptTx(t *testing.T) {
	w := newWorld(t, "a")
	var kept *handler.Tx
	var view *handler.View
	w.mux.Handle("keep", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		kept = tx
		return nil, tx.Put("k", []byte("v"))
	})
	w.mux.HandleRead("look", func(v *handler.View, _ []byte) ([]byte, error) {
		view = v
		return nil, nil
	})
	w.mux.Handle("next", func(tx *handler.Tx, _ []byte) ([]byte, error) {
		_, swapped := kept.CompareAndSet("late", nil, []byte("x"))
		_, counted := kept.Incr("late", 1)
		for _, err := range []error{kept.Put("late", nil), kept.Push(nil), swapped, counted} {
			if wire.CodeOf(err) != wire.Code_BAD_REQUEST {
				t.Errorf("a late write: %v", err)
			}
		}
		_, read := kept.Get("k")
		_, viewed := view.Get("k")
		if read || viewed || kept.Delete("k") {
			t.Error("a kept transaction still reads or deletes")
		}
		for k := range kept.Scan("", "") {
			t.Errorf("a late scan finds %q", k)
		}
		_, late := tx.Get("late")
		_, had := tx.Get("k")
		return fmt.Append(nil, late, had), nil
	})
	b := w.workers["a"].testBatch()
	var reply *wire.Reply
	for _, method := range []string{"keep", "look", "next"} {
		write := b.runTestRequest(&request{method: method})
		reply = write.GetReply()
		if method == "next" && len(write.GetChanges()) > 0 {
			t.Errorf("committed with the next call: %v", write.GetChanges())
		}
	}
	if got := string(reply.GetPayload()); got != "false true" {
		t.Errorf("the next call sees %s", got)
	}
}

// TestHandlersReuseMemory: a handler may write into its payload, which it gets again if it runs
// again, and may return the same memory each time.
func TestHandlersReuseMemory(t *testing.T) {
	w := newWorld(t, "a")
	memory := make([]byte, 1)
	w.mux.Handle("swap", func(_ *handler.Tx, p []byte) ([]byte, error) {
		copy(memory, p)
		clear(p)
		return memory, nil
	})
	b := w.workers["a"].testBatch()
	one, two := &request{method: "swap", payload: []byte("1")}, &request{method: "swap", payload: []byte("2")}
	var replies []*wire.Reply
	for _, r := range []*request{one, one, two} {
		r.caller.resetForRerun()
		replies = append(replies, b.runTestRequest(r).GetReply())
	}
	for i, want := range []string{"1", "1", "2"} {
		if got := string(replies[i].GetPayload()); got != want {
			t.Errorf("reply %d is %q, want %q", i, got, want)
		}
	}
}

// TestApplicationErrors keep their code when they are wrapped, and in the reply that a
// retry gets from the next owner.
func TestApplicationErrors(t *testing.T) {
	w := newWorld(t, "a", "b")
	funds := wire.AppError("insufficient_funds", "")
	runs := 0
	w.mux.Handle("pay", func(*handler.Tx, []byte) ([]byte, error) {
		runs++
		return nil, fmt.Errorf("%w: you have %d", funds, 3)
	})
	c := w.open("a", "s", false)
	seq := c.write("pay", "")
	check := func() {
		t.Helper()
		r := c.response(seq)
		err := &wire.Error{Code: r.GetCode(), Message: r.GetMessage()}
		if !r.GetSettled() || !errors.Is(err, funds) || errors.Is(err, wire.AppError("other", "")) ||
			err.Error() != "insufficient_funds: you have 3" {
			t.Fatalf("%v", r)
		}
	}
	check()
	w.fence("a")
	c.attach("b", false)
	c.attached()
	c.request(seq, 0, "pay", "")
	check()
	if runs != 1 {
		t.Errorf("the handler ran %d times", runs)
	}
}
