package demo

import (
	"context"
	"testing"
	"time"
)

// On a slow machine a demo may not get to all of its phases. It is judged by those that
// it got to, and by what it found.
func TestDemoThatRunsOutOfTime(t *testing.T) {
	out := Result{Sessions: 6, FinalReads: 12, Acked: 100, Pivots: 5, Drains: 1, Kills: 1}
	all := Options{Kill: true, RollingRestart: true, MinAcked: 1, MinPivots: 1}
	for _, short := range []bool{true, false} {
		d := &demo{Options: all}
		d.checkCoverage(&out, short)
		if (len(d.failures) == 0) != short {
			t.Errorf("short: %v, faults: %q", short, d.failures)
		}
	}
	time, cancel := context.WithTimeout(t.Context(), -time.Second)
	defer cancel()
	d := &demo{phaseCtx: time}
	d.recordFailure("a phase was interrupted")
	if len(d.failures) > 0 {
		t.Errorf("faults: %q", d.failures)
	}
	d = &demo{Options: all}
	d.checkCoverage(&Result{Sessions: 6, Acked: 100, Pivots: 5}, true)
	if len(d.failures) == 0 {
		t.Error("without final reads it is ok")
	}
}
