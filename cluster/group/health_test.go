package group

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// pausedClock is that of a process that is paused for a minute in each sleep.
type pausedClock struct {
	env.OSClock
	now time.Duration
}

func (c *pausedClock) Boot() time.Duration { return c.now }

func (c *pausedClock) AfterFunc(d time.Duration, f func()) env.Timer {
	c.now += d + time.Minute
	return c.OSClock.AfterFunc(0, f)
}

func TestPausedProcessSaysSo(t *testing.T) {
	var log strings.Builder
	c := &Group{
		cfg: Config{Clock: &pausedClock{}, Timings: Timings{IsolateAfter: time.Second}, Log: slog.New(slog.NewTextHandler(&log, nil))},
	}
	if err := c.sleepAndDetectPause(t.Context(), time.Second); err != nil || !strings.Contains(log.String(), "for=1m0s") {
		t.Errorf("%v, and the log has %q", err, log.String())
	}
}

// TestFirstWriteAfterALull: a commit index that stood still because there was nothing to
// commit is no fault.
func TestFirstWriteAfterALull(t *testing.T) {
	t.Parallel()
	var h health
	h.commitStalledFor(7, 7, time.Minute)
	if d := h.commitStalledFor(7, 8, 2*time.Minute); d != 0 {
		t.Errorf("an entry that was just written has waited for %v", d)
	}
	if d := h.commitStalledFor(7, 8, 3*time.Minute); d != time.Minute {
		t.Errorf("an entry that is there for a minute has waited for %v", d)
	}
}
