package memcluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// BubbleClock is the clock of the test's bubble.
type BubbleClock struct{ began time.Time }

func (c BubbleClock) Now() time.Duration { return time.Hour + time.Since(c.began) }
func (BubbleClock) Wall() time.Time      { return time.Now() }

// LogTimeUS returns the present log time.
func (c BubbleClock) LogTimeUS() uint64 { return uint64(c.Now().Microseconds()) }

func (BubbleClock) AfterFunc(d time.Duration, f func()) env.Timer { return time.AfterFunc(d, f) }

const (
	// pollMax is the longest interval at which a part of a node polls.
	pollMax = time.Second
	// quietTime is how long nothing must happen before the polls pause. Each poll runs in it.
	quietTime = pollMax + 200*time.Millisecond
	// wakeAhead is how long before a deadline in the state machine the polls run again.
	wakeAhead = 2 * pollMax
)

// Clock is the nodes' clock. Nodes poll ten times a second, which would make a virtual day cost
// many real seconds. So while the cluster is idle, the clock holds back all timers of up to pollMax.
//
// Hurry lets Now run ahead of the bubble. Log time and wall time are always those of the bubble.
type Clock struct {
	BubbleClock
	activity chan struct{} // signals an entry of the log, or a longer timer

	// ordered makes the test's accesses to its variables happen before the handlers that later timers
	// start, also for the race detector. The test stores it before time passes, and timers load it.
	ordered atomic.Bool

	lead atomic.Int64 // the sum of the calls of Hurry

	mu      sync.Mutex
	paused  bool
	held    []*timer
	pending map[*timer]bool // the timers that have neither fired nor been stopped
	lastSeq uint64
}

func newClock() *Clock {
	return &Clock{BubbleClock: BubbleClock{time.Now()}, activity: make(chan struct{}, 1), pending: map[*timer]bool{}}
}

// OrderBeforeTimers makes the caller's earlier accesses to memory happen before the functions of later timers.
func (c *Clock) OrderBeforeTimers() { c.ordered.Store(true) }

type timer struct {
	clock *Clock
	inner *time.Timer
	f     func()
	at    time.Duration // by clock.Now
	seq   uint64        // orders the timers with one time
}

// Now implements env.Clock.
func (c *Clock) Now() time.Duration { return c.BubbleClock.Now() + time.Duration(c.lead.Load()) }

// AfterFunc implements env.Clock.
func (c *Clock) AfterFunc(d time.Duration, f func()) env.Timer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastSeq++
	t := &timer{clock: c, f: f, at: c.Now() + d, seq: c.lastSeq}
	c.pending[t] = true
	t.inner = time.AfterFunc(d, func() {
		if d > pollMax {
			c.noteActivity()
		} else if c.hold(t) {
			return
		}
		t.fire()
	})
	return t
}

// Hurry moves Now forward by d, while the bubble's time stands still. It runs the timers that are due then, one after
// the other, and returns when all goroutines wait. So a node's delays and polls pass, but no alarm or timeout comes closer.
func (c *Clock) Hurry(d time.Duration) {
	c.noteActivity()
	for _, t := range c.moveForward(d) {
		go t.fire()
		synctest.Wait()
	}
}

// moveForward adds d to the lead. It returns the timers that are due then, in order, and sets the others again.
func (c *Clock) moveForward(d time.Duration) (due []*timer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lead.Add(int64(d))
	for t := range c.pending {
		if left := t.at - c.Now(); left > 0 {
			t.inner.Reset(left)
		} else {
			t.inner.Stop()
			due = append(due, t)
		}
	}
	slices.SortFunc(due, func(a, b *timer) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.seq, b.seq)) })
	return due
}

// claim reports whether the timer has neither fired nor been stopped before.
func (t *timer) claim() bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	first := t.clock.pending[t]
	delete(t.clock.pending, t)
	return first
}

func (t *timer) fire() {
	if t.claim() {
		t.clock.ordered.Load()
		t.f()
	}
}

func (t *timer) Stop() bool {
	t.inner.Stop()
	return t.claim()
}

// hold keeps a due timer for later, if the polls are paused.
func (c *Clock) hold(t *timer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.paused {
		c.held = append(c.held, t)
	}
	return c.paused
}

func (c *Clock) setPaused(paused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.held {
		go t.fire()
	}
	c.paused, c.held = paused, nil
}

func (c *Clock) noteActivity() {
	select {
	case c.activity <- struct{}{}:
	default:
	}
}

// pausePollsWhileIdle runs until ctx ends. untilDeadline returns the time until the state machine's next
// deadline, if it has one.
func (c *Clock) pausePollsWhileIdle(ctx context.Context, untilDeadline func() (time.Duration, bool)) {
	for ctx.Err() == nil {
		if !c.awaitQuiet(ctx, time.After(quietTime)) {
			continue
		}
		var due <-chan time.Time
		if left, ok := untilDeadline(); ok {
			due = time.After(left - wakeAhead)
		}
		c.setPaused(true)
		c.awaitQuiet(ctx, due)
		c.setPaused(false)
	}
}

// awaitQuiet reports whether end came before any activity.
func (c *Clock) awaitQuiet(ctx context.Context, end <-chan time.Time) bool {
	select {
	case <-end:
		return true
	case <-c.activity:
	case <-ctx.Done():
	}
	return false
}
