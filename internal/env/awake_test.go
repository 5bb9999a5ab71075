package env

import (
	"context"
	"slices"
	"testing"
	"time"
)

// scriptedClock makes each sleep last for the next of its times, and cancels a context after the last.
type scriptedClock struct {
	OSClock
	now    time.Duration
	sleeps []time.Duration
	cancel func()
}

func (c *scriptedClock) Now() time.Duration  { return c.now }
func (c *scriptedClock) Boot() time.Duration { return c.now }

func (c *scriptedClock) AfterFunc(_ time.Duration, f func()) Timer {
	if len(c.sleeps) == 0 {
		c.cancel()
		return c.OSClock.AfterFunc(time.Hour, f)
	}
	c.now += c.sleeps[0]
	c.sleeps = c.sleeps[1:]
	return c.OSClock.AfterFunc(0, f)
}

func TestAwakeClockLeavesOutPauses(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	clock := &scriptedClock{sleeps: []time.Duration{awakeTick, awakeTick + time.Minute, awakeTick}, cancel: cancel}
	awake := NewAwakeClock(clock)
	var pauses []time.Duration
	awake.Run(ctx, time.Second, func(d time.Duration) { pauses = append(pauses, d) })
	if now := awake.Now(); now != 2*awakeTick+awakeStepMax || now+Paused(awake) != clock.now {
		t.Errorf("the clock shows %v, and has left out %v of %v", now, Paused(awake), clock.now)
	}
	if !slices.Equal(pauses, []time.Duration{time.Minute}) {
		t.Errorf("it has reported the pauses %v", pauses)
	}
	clock.now += time.Hour // another goroutine resumes before that of Run
	if now := awake.Now(); now != 2*awakeTick+2*awakeStepMax {
		t.Errorf("after another pause, the clock shows %v", now)
	}
}
