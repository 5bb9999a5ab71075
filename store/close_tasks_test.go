package store

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// P12: a task that has begun may have had an effect, so the end of its session leaves a record of it.
func TestBegunTaskOfAClosedSessionIsListed(t *testing.T) {
	for level, want := range map[uint32]int{6: 0, 7: 1} {
		h := newHarnessOfLevel(t, level)
		h.ok(as("ada", 0, h.openCmd("s", "w1")))
		h.ok(h.hookCmd(func(w *wire.Write) {
			w.Timers = []*wire.TimerChange{
				{Id: &wire.TimerID{Name: "alarm"}},
				{Id: wire.TaskTimer("charge", ""), Payload: []byte("card"), State: &wire.TimerState{Attempts: 1}},
				{Id: wire.TaskTimer("waits", "")},
			}
		}))
		h.ok(h.closeCmd("s"))
		letters := slices.Collect(h.s.DeadLettersAfter(0))
		if len(letters) != want {
			t.Fatalf("at level %d, the dead letters are %v", level, letters)
		}
		for _, m := range letters {
			if m.Method != "charge" || len(m.TaskKey) != 32 || len(m.Payload) > 0 || m.Caller() != wire.UserKey("ada") {
				t.Errorf("the dead letter is %v", m)
			}
			h.refuse(wire.Code_BAD_REQUEST, commandOf(&wire.ResolveDeadLetter{Cause: m.Cause}))
			h.ok(commandOf(&wire.ResolveDeadLetter{Cause: m.Cause, Discard: true}))
		}
	}
}
