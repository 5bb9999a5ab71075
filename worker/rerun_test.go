package worker

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// TestHandlerThatEndsNodes loses each owner while a handler runs, as if the handler ended
// its process. The third one is the last that runs it.
func TestHandlerThatEndsNodes(t *testing.T) {
	for name, call := range map[string]*wire.Request{
		"write":               {Seq: 1, Method: "block"},
		"write after another": {Seq: 2, Prev: 1, Method: "block"}, // and that one is repeated, too
		"query":               {Seq: 1, Method: "blockread", ReadOnly: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "w1", "w2", "w3", "w4")
			c := w.open("w1", "s", false)
			again := func() {
				call.Attempt++
				c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: call}})
				if call.GetPrev() != 0 { // the call waits for this one, and runs with it
					c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{
						Seq: call.GetPrev(), Method: "put", Payload: []byte("a=b"), Attempt: call.GetAttempt(),
					}}})
				}
			}
			for _, owners := range [][2]string{{"w1", "w2"}, {"w2", "w3"}, {"w3", "w4"}} {
				again()
				<-w.running
				w.fence(owners[0])
				w.assignAfter("s", owners[1], true)
				c.attach(owners[1], false)
				c.attached()
			}
			again()
			if r := c.response(call.GetSeq()); r.GetCode() != wire.Code_HANDLER_PANIC || !r.GetSettled() {
				t.Fatalf("the fourth owner answers %v", r)
			}
			c.seq, c.last = call.GetSeq(), call.GetSeq()
			if call.GetReadOnly() {
				c.last = 0
			}
			c.ok(c.write("put", "k=v"), "k")
		})
	}
}

// TestResumeHookThatEndsNodes: after the hook has ended three nodes, the next owner serves the session without
// it, as if it took too long. A handler may end that owner as well; then the next owner runs neither.
func TestResumeHookThatEndsNodes(t *testing.T) {
	w := newWorld(t, "w1", "w2", "w3", "w4", "w5", "w6")
	runs, end := make(chan struct{}, 3), make(chan struct{})
	defer close(end)
	w.mux.OnResume(func(string, uint64, []byte, bool) {
		runs <- struct{}{}
		<-end
	})
	c := w.open("w1", "s", false)
	next := func(from, to string) {
		w.fence(from)
		w.assignAfter("s", to, true)
		c.attach(to, false)
	}
	next("w1", "w2")
	<-runs
	next("w2", "w3")
	<-runs
	next("w3", "w4")
	<-runs
	next("w4", "w5")
	c.attached()
	again := &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 1, Method: "block", Attempt: 3}}}
	c.send(again)
	<-w.running
	next("w5", "w6")
	c.attached()
	c.send(again)
	if r := c.response(1); r.GetCode() != wire.Code_HANDLER_PANIC {
		t.Errorf("the last owner answers %v", r)
	}
	if len(runs) > 0 {
		t.Error("the hook runs again")
	}
}

// TestAlarmWhoseOwnersAreLost loses each owner while an alarm's handler runs. No client asks
// for it again. If the owners' processes ended, the third one is the last that runs it; if
// they were cut off, it runs until an owner can write its outcome.
func TestAlarmWhoseOwnersAreLost(t *testing.T) {
	for why, runs := range map[string]int{"process ended": 3, "missed renewals": 4} {
		t.Run(why, inBubble(func(t *testing.T) {
			w := newAlarmWorld(t, "w1", "w2", "w3", "w4")
			c := w.open("w1", "s", false)
			c.ok(c.write("alarm", "ends 10s"), "")
			c.hangUp()
			for i, owners := range [][2]string{{"w1", "w2"}, {"w2", "w3"}, {"w3", "w4"}} {
				w.run(12 * time.Second)
				w.want(slices.Repeat([]string{"ends"}, i+1)...)
				w.fence(owners[0])
				w.assignAfter("s", owners[1], why == "process ended")
			}
			w.run(12 * time.Second)
			w.want(slices.Repeat([]string{"ends"}, runs)...)
			if left := w.row("s").GetTimers(); len(left) != 1 || left[0].KeepsFailure() != (runs == 3) {
				t.Errorf("the alarms are %v", left)
			}
		}))
	}
}

// TestHarmlessHandlersAreNotBlamed crashes owner after owner for reasons that have nothing to do with the session.
func TestHarmlessHandlersAreNotBlamed(t *testing.T) {
	// start returns a session whose first two owners have crashed, and a function that crashes the next.
	start := func(t *testing.T, register func(*testApp)) (*world, *client, func()) {
		names := []string{"w1", "w2", "w3", "w4", "w5", "w6"}
		w := newWorld(t, names...)
		register(w.mux)
		c := w.open("w1", "s", false)
		crash := func() {
			w.fence(names[0])
			names = names[1:]
			w.assignAfter("s", names[0], true)
			c.attach(names[0], false)
			c.attached()
		}
		crash()
		crash()
		return w, c, crash
	}
	send := func(c *client, r *wire.Request) {
		c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: r}})
	}

	t.Run("a query that had ended", func(t *testing.T) {
		_, c, crash := start(t, func(app *testApp) {
			app.HandleRead("slowget", func(*handler.View, []byte) ([]byte, error) { return nil, nil })
		})
		for attempt := uint32(3); attempt < 6; attempt++ { // each response is lost
			send(c, &wire.Request{Seq: 1, Method: "slowget", Payload: []byte("k"), ReadOnly: true, Attempt: attempt})
			if r := c.response(1); r.GetCode() != wire.Code_OK {
				t.Fatalf("attempt %d got %v", attempt, r)
			}
			crash()
		}
	})
	t.Run("a resume hook that had ended", func(t *testing.T) {
		var runs atomic.Int64
		_, c, crash := start(t, func(app *testApp) { app.OnResume(func(string, uint64, []byte, bool) { runs.Add(1) }) })
		c.ok(c.write("put", "k=v"), "k") // it follows the hook
		runs.Store(0)
		for i := range int64(3) {
			crash()
			c.ok(c.write("put", "k=v"), "k")
			if runs.Load() != i+1 {
				t.Fatalf("the hook has run at %d of %d owners", runs.Load(), i+1)
			}
		}
	})
	for name, c := range map[string]struct {
		attempt uint32
		builtin bool
	}{"a call that met one crash": {2, false}, "a built-in method": {3, true}} {
		t.Run(name, func(t *testing.T) {
			w, client, crash := start(t, func(app *testApp) {
				app.methods["block"] = handler.Method{Kind: handler.MethodWrite, Builtin: c.builtin}
			})
			send(client, &wire.Request{Seq: 1, Method: "block", Attempt: c.attempt})
			<-w.running
			crash()
			send(client, &wire.Request{Seq: 1, Method: "put", Payload: []byte("k=v"), Attempt: c.attempt + 1}) // now it returns
			if r := client.response(1); r.GetCode() != wire.Code_OK {
				t.Errorf("the next owner answers %v", r)
			}
		})
	}
}
