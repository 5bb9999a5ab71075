package worker

import (
	"flag"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

// patience bounds what a test waits for before it fails; nothing is concluded
// from how long anything took.
const patience = 20 * time.Second

// replicaLag is real time, or a bubble's, and not that of the fakeClock.
var replicaLag = flag.Duration("lag", 0, "how long after its commit a worker's local replica applies an entry")

var partialRows = flag.Bool("partial", false, "treat every session as a large one, of which results carry only the header")

// resultLog is a worker's log. It implements world.partial and world.logBytes.
type resultLog struct {
	Log
	w *world
}

func (l resultLog) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	l.Log.Propose(cmds, func(res []*wire.Result, err error) {
		for i, r := range res {
			if l.w.partial.Load() {
				makeRowsPartial(r)
			}
			l.w.logBytes.Add(int64(proto.Size(cmds[i]) + proto.Size(r)))
		}
		done(res, err)
	})
}

func makeRowsPartial(r *wire.Result) {
	if row := r.GetRow(); row != nil {
		row.State, row.Outbox, row.Timers, row.Members, row.Partial = nil, nil, nil, nil, true
		for _, c := range row.GetClients() {
			c.Replies = nil
		}
	}
	for _, own := range r.GetBatch() {
		makeRowsPartial(own)
	}
}

// testLog is a log whose time moves by a microsecond with each entry, and when the test says so.
type testLog struct {
	*memlog.Log
	timeUS atomic.Uint64
}

// newTestLogOn returns a log whose replicas use the engines that newEngine returns, if it is set.
func newTestLogOn(newEngine func() table.Engine) *testLog {
	l := &testLog{}
	l.timeUS.Store(1)
	l.Log = memlog.New(memlog.Config{NewEngine: newEngine, Stamp: func() (uint64, int64) { return l.timeUS.Add(1), 0 }})
	return l
}

// committedTimeUS returns the log time of the last entry, which a node estimates although its replica lags.
func (l *testLog) committedTimeUS() (us uint64) {
	l.View(func(st *state.Reader) { us = st.TimeUS() })
	return us
}

// pass lets log time pass; the next entry brings it.
func (l *testLog) pass(d time.Duration) { l.timeUS.Add(uint64(d.Microseconds())) }

// What gates match.

func isWrite(c *wire.Command) bool  { return c.GetWrite() != nil }
func isClaim(c *wire.Command) bool  { return c.GetClaim() != nil }
func isDetach(c *wire.Command) bool { return c.GetDetach() != nil }
func isAttach(c *wire.Command) bool { return c.GetAttach() != nil }
func isMarker(c *wire.Command) bool { return c.GetReadMarker() != nil }
func isPivot(c *wire.Command) bool  { return c.GetPivot() != nil }
func isAbort(c *wire.Command) bool  { return c.GetAbort() != nil }
func isAck(c *wire.Command) bool    { return c.GetAck() != nil }

// fakeClock moves when the test says so.
type fakeClock struct {
	mu     sync.Mutex
	now    time.Duration
	timers map[*fakeTimer]bool
	set    chan struct{} // gets one for each timer that is set
}

type fakeTimer struct {
	clock *fakeClock
	at    time.Duration
	f     func()
}

func newFakeClock() *fakeClock {
	return &fakeClock{now: time.Hour, timers: map[*fakeTimer]bool{}, set: make(chan struct{}, 1<<16)}
}

func (c *fakeClock) Now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *fakeClock) Wall() time.Time { return time.Unix(0, 0).Add(c.Now()) }

func (c *fakeClock) AfterFunc(d time.Duration, f func()) env.Timer {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &fakeTimer{c, c.now + d, f}
	c.timers[t] = true
	select {
	case c.set <- struct{}{}:
	default:
	}
	return t
}

func (t *fakeTimer) Stop() bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	was := t.clock.timers[t]
	delete(t.clock.timers, t)
	return was
}

// advance moves the clock and runs what is due.
func (c *fakeClock) advance(d time.Duration) {
	c.mu.Lock()
	c.now += d
	var due []func()
	for t := range c.timers {
		if t.at <= c.now {
			due = append(due, t.f)
			delete(c.timers, t)
		}
	}
	c.mu.Unlock()
	for _, f := range due {
		f()
	}
}

// run lets time pass in steps, so that a worker does not take it for a pause of its process. It wants a bubble of
// testing/synctest.
func (c *fakeClock) run(d time.Duration) {
	for ; d > 0; d -= 100 * time.Millisecond {
		synctest.Wait()
		c.advance(min(d, 100*time.Millisecond))
	}
	synctest.Wait()
}

// stepsMax bounds the steps of a test before it fails.
const stepsMax = 20_000

// waitFor advances in small steps until cond holds. It wants a bubble of
// testing/synctest: there all that a step has woken has run as far as it can before
// the next, so that no deadline passes because a goroutine was late to be scheduled.
func (c *fakeClock) waitFor(t testing.TB, step time.Duration, cond func() bool) {
	t.Helper()
	for range stepsMax {
		synctest.Wait()
		if cond() {
			return
		}
		c.advance(step)
		if *replicaLag > 0 {
			time.Sleep(step)
		}
	}
	t.Fatal("the condition never came true")
}

// inBubble is f as a subtest that runs in a bubble of its own.
func inBubble(f func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) { synctest.Test(t, f) }
}
