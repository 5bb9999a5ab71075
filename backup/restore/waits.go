package restore

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A cluster that was itself restored corrects the deadlines of its waits late; see state.Reader.CorrectWait. So its
// backup may have deadlines that still lack the correction.

// timeLeftOfWait returns the microseconds that a wait had left when its file was written.
func timeLeftOfWait(t *wire.TimerChange, saved *savedTime) uint64 {
	deadlineUS := t.GetDueUs()
	if t.GetState().GetSpansRestore() {
		deadlineUS = state.SaturatingAdd(deadlineUS, saved.PausedUS)
	}
	return state.TimeLeft(deadlineUS, saved.LogUS)
}
