package worker

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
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

// TestResumeHookThatEndsNodes: the fourth owner serves the session without the hook, as if it
// took too long. A handler may end that owner as well; then the fifth runs neither.
func TestResumeHookThatEndsNodes(t *testing.T) {
	w := newWorld(t, "w1", "w2", "w3", "w4", "w5")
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
	c.attached()
	again := &wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: 1, Method: "block", Attempt: 2}}}
	c.send(again)
	<-w.running
	next("w4", "w5")
	c.attached()
	c.send(again)
	if r := c.response(1); r.GetCode() != wire.Code_HANDLER_PANIC {
		t.Errorf("the fifth owner answers %v", r)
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
			if left := len(w.row("s").GetAlarms()); left != runs-3 {
				t.Errorf("%d alarms are left", left)
			}
		}))
	}
}
