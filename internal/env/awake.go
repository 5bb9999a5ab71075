package env

import (
	"context"
	"sync"
	"time"
)

// Stopwatch measures elapsed time. Each Clock is one.
type Stopwatch interface {
	Now() time.Duration
}

const (
	// awakeTick is how often an AwakeClock looks whether its process runs.
	awakeTick = 100 * time.Millisecond
	// awakeStepMax is how much a pause of any length counts.
	awakeStepMax = 3 * awakeTick / 2
)

// AwakeClock is a Stopwatch that stands still while its process does not run. A process that was stopped, or that got no
// processor, resumes with all its timers due, and would take its own pause for the silence of others. So each wait that
// ends in a suspicion uses this clock. A lease must not: its time passes for others during a pause.
//
// It is safe for concurrent use.
type AwakeClock struct {
	clock Clock

	mu     sync.Mutex
	seen   time.Duration // by clock, when the process was last seen to run
	paused time.Duration
}

// NewAwakeClock returns a clock that begins at the time of c. It keeps time only during Run.
func NewAwakeClock(c Clock) *AwakeClock { return &AwakeClock{clock: c, seen: c.Now()} }

// Now returns the time of the underlying clock, without the pauses of the process.
func (a *AwakeClock) Now() time.Duration {
	now, paused := a.read()
	return now - paused
}

func (a *AwakeClock) read() (now, paused time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now = a.clock.Now()
	a.paused += max(now-a.seen-awakeStepMax, 0)
	a.seen = now
	return now, a.paused
}

// Run keeps the clock going until ctx ends. It calls onPause with the length of each pause of the process or of its
// machine that has lasted longer than the given time.
func (a *AwakeClock) Run(ctx context.Context, longerThan time.Duration, onPause func(time.Duration)) {
	for last := BootTime(a.clock); Sleep(ctx, a.clock, awakeTick) == nil; {
		a.Now()
		now := BootTime(a.clock)
		if late := now - last - awakeTick; late > longerThan {
			onPause(late)
		}
		last = now
	}
}

// Paused returns the sum of the pauses that s has left out. It is 0 unless s is an AwakeClock.
func Paused(s Stopwatch) time.Duration {
	a, ok := s.(*AwakeClock)
	if !ok {
		return 0
	}
	_, paused := a.read()
	return paused
}
