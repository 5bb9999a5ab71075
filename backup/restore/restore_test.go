package restore

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// TestRestoredAlarmKeepsItsTimeAndKey: each alarm was due 10 s after the backup.
func TestRestoredAlarmKeepsItsTimeAndKey(t *testing.T) {
	const second, cause = 1_000_000, 70
	savedAt := time.Unix(1_000, 0)
	saved := &savedTime{SnapshotTime: state.SnapshotTime{LogUS: 5 * second, UnixUS: savedAt.UnixMicro()}}
	for name, c := range map[string]struct {
		everyUS              uint64
		later                time.Duration
		wantAfter, wantCause uint64
	}{
		"once, not yet due":      {0, 4 * time.Second, 6 * second, cause},
		"once, overdue":          {0, time.Minute, 0, cause},
		"recurring, not yet due": {20 * second, 4 * time.Second, 6 * second, cause},
		"recurring, overdue":     {20 * second, time.Minute, 10 * second, cause + 3},
	} {
		timer := &wire.TimerChange{DueUs: 15 * second, State: &wire.TimerState{EveryUs: c.everyUS, Cause: cause}}
		convertTimer(timer, saved, savedAt.Add(c.later))
		if timer.AfterUs != c.wantAfter || timer.State.Cause != c.wantCause || timer.DueUs != 0 {
			t.Errorf("%s: %v, want a delay of %d and the cause %d", name, timer, c.wantAfter, c.wantCause)
		}
	}
}

func TestWaitHasTheTimeThatItHadLeft(t *testing.T) {
	savedAt := time.Unix(1_800_000_000, 0)
	saved := &savedTime{SnapshotTime: state.SnapshotTime{LogUS: 5e6, UnixUS: savedAt.UnixMicro()}}
	timer := &wire.TimerChange{DueUs: 15e6, State: &wire.TimerState{Waiting: wire.WaitPrefix + "approval"}}
	convertTimer(timer, saved, savedAt.Add(time.Hour))
	if timer.AfterUs != 10e6 || timer.DueUs != 0 {
		t.Errorf("the timer is %v, want a delay of ten seconds", timer)
	}
}
