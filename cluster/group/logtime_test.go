package group

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// setClock is a clock that a test sets.
type setClock struct {
	env.Clock
	now time.Duration
}

func (c *setClock) Now() time.Duration { return c.now }

// TestLogClock: the estimate follows the samples of the newest term unless they are late, never falls within
// a term, and stands still without samples.
func TestLogClock(t *testing.T) {
	t.Parallel()
	clock := &setClock{}
	l := logClock{clock: clock}
	const s, ms = time.Second, time.Millisecond
	for _, st := range []struct {
		name      string
		term      uint64 // of a sample that arrives now; 0: none does
		sample    time.Duration
		now, want time.Duration
	}{
		{"no sample", 0, 0, 100 * s, 0},
		{"a sample that took 80 ms", 1, 10 * s, 100*s + 80*ms, 10 * s},
		{"between samples", 0, 0, 101*s + 80*ms, 11 * s},
		{"a faster sample", 1, 12 * s, 102*s + 5*ms, 12 * s},
		{"a slower sample", 1, 13 * s, 103*s + 90*ms, 13 * s},
		{"a sample that is six seconds late", 1, 13*s + ms, 109*s + 90*ms, 18 * s},
		{"an old entry is read again", 1, 12 * s, 110*s + 90*ms, 19 * s},
		{"the next leader is 200 ms behind", 2, 20*s + 800*ms, 111*s + 5*ms, 20*s + 800*ms},
		{"a sample of the former term", 1, 21 * s, 111*s + 5*ms, 20*s + 800*ms},
		{"no leader", 0, 0, 200 * s, 20*s + 800*ms + logTimeAhead},
		{"a leader that was restarted", 3, 21 * s, 201 * s, 21 * s},
	} {
		clock.now = st.now
		if st.term != 0 {
			l.addSample(st.term, uint64(st.sample.Microseconds()))
		}
		if _, got := l.estimate(); got != uint64(st.want.Microseconds()) {
			t.Errorf("%s: log time %d µs, want %v", st.name, got, st.want)
		}
	}
}

// TestResultsBringLogTime: a follower that lacks the entry of its proposal has the entry's log time.
func TestResultsBringLogTime(t *testing.T) {
	leader, others := leaderOf(t, newToyGroup(t, 3, 3, steady))
	follower := others[0]
	follower.trans.SetIsolated(true)
	defer follower.trans.SetIsolated(false)
	follower.logTime.mu.Lock()
	follower.logTime.term, follower.logTime.offset = 0, follower.logTime.offset+time.Hour // of an earlier leader
	follower.logTime.mu.Unlock()
	_, err := follower.forwardBatch(
		testCtx(t),
		leader.cfg.Advertise,
		&batch{units: []*unit{{g: &proposal{cmds: []*wire.Command{toyCommand("")}}, to: 1}}},
	)
	rig.Must(t, err)
	follower.logTime.mu.Lock()
	term := follower.logTime.term // the estimate alone would not show it: logTimeAhead caps its error
	follower.logTime.mu.Unlock()
	if term == 0 {
		t.Error("the follower has not taken the log time of the response")
	}
	if estimate, exact := follower.LogTimeUS(), leader.LogTimeUS(); estimate > exact {
		t.Errorf("the follower is %d µs ahead of the leader", estimate-exact)
	}
}
