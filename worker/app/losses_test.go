package app

import (
	"fmt"
	"testing"
	"time"
)

// TestKillerTaskIsIsolatedFirst: an app dies a second after each start of one task, and is back at once. The other tasks take
// five seconds. The killer is isolated, and no other task loses an attempt.
func TestKillerTaskIsIsolatedFirst(t *testing.T) {
	const killsAfter, takes = time.Second, 5 * time.Second
	type attempt struct {
		taskLosses
		begins time.Duration
	}
	killer, others := attempt{taskLosses: taskLosses{task: "killer"}}, make([]attempt, 50)
	for i := range others {
		others[i].task = fmt.Sprint(i)
	}
	lose := func(a *attempt, at time.Duration) {
		a.taskLosses = a.add(at - a.begins)
		a.begins = at + a.stagger()
	}
	for killer.GetCount() == killer.GetExcused() {
		if killer.GetCount() > excusedMax {
			t.Fatal("the killer's losses do not count")
		}
		death := killer.begins + killsAfter
		for i := range others {
			// An isolated killer runs without them, and the reverse.
			if a := &others[i]; a.begins < death && death < a.begins+takes && !killer.needIsolation() && !a.needIsolation() {
				lose(a, death)
			}
		}
		lose(&killer, death)
	}
	if killer.GetCount() != staggerFrom+alikeMax+1 || killer.GetExcused() != 0 {
		t.Errorf("the killer has the losses %v", killer.TaskLosses)
	}
	for _, a := range others {
		if a.GetCount() != a.GetExcused() {
			t.Errorf("task %s has the losses %v", a.task, a.TaskLosses)
		}
	}
}
