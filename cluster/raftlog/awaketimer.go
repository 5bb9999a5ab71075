package raftlog

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// awakeSteps is the number of steps in which an awakeTimer waits.
const awakeSteps = 4

// awakeTimer runs a function after this process has been running for a time. A
// process that was stopped resumes with all its timers due, and would mistake
// its own pause for a hung disk. So the timer waits in steps, and a pause of
// any length counts as at most one step.
type awakeTimer struct {
	clock env.Clock
	step  time.Duration
	fn    func()

	mu    sync.Mutex
	timer env.Timer
	left  int  // steps that remain
	over  bool // the function has run, or the timer was stopped
	ran   bool
}

func startAwakeTimer(clock env.Clock, d time.Duration, fn func()) *awakeTimer {
	t := &awakeTimer{clock: clock, step: d / awakeSteps, fn: fn, left: awakeSteps}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = clock.AfterFunc(t.step, t.scheduleNextStep)
	return t
}

func (t *awakeTimer) scheduleNextStep() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.over {
		return
	}
	if t.left--; t.left > 0 {
		t.timer = t.clock.AfterFunc(t.step, t.scheduleNextStep)
		return
	}
	t.over, t.ran = true, true
	t.fn()
}

// stop cancels the timer, and reports whether the function has run.
func (t *awakeTimer) stop() (ran bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer.Stop()
	t.over = true
	return t.ran
}
