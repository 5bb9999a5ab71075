package operator

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// A drain that has ended is not measured by the sessions that its node has got since.
func TestJobLeft(t *testing.T) {
	t.Parallel()
	const drain, rebalance = wire.JobKind_JOB_KIND_DRAIN, wire.JobKind_JOB_KIND_REBALANCE
	for _, c := range []struct {
		kind  wire.JobKind
		state wire.JobState
		ended uint64
		want  int
	}{
		{drain, wire.JobState_JOB_STATE_RUNNING, 0, 7},
		{drain, wire.JobState_JOB_STATE_DONE, 1, 0},
		{drain, wire.JobState_JOB_STATE_CANCELLED, 1, 30},
		{rebalance, wire.JobState_JOB_STATE_RUNNING, 0, 30},
		{rebalance, wire.JobState_JOB_STATE_DONE, 1, 0},
		{rebalance, wire.JobState_JOB_STATE_FAILED, 1, 30},
	} {
		j := &wire.Job{Kind: c.kind, State: c.state, EndedUs: c.ended, Planned: 40, Moved: 10}
		if got := remainingSessions(j, 7); got != c.want {
			t.Errorf("%v, %v: %d left, want %d", c.kind, c.state, got, c.want)
		}
	}
}
