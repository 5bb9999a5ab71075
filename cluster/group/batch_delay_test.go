package group

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// fastLog is a leader's proposer whose log is much faster than the batch delay, unless a test changes commitTime.
type fastLog struct {
	*proposer
	commitTime        time.Duration // of a batch
	entries, forwards atomic.Int64
	// delayed counts the proposals that have waited for more than their own batch and the batch before it.
	delayed atomic.Int64
	callers sync.WaitGroup
}

// withFastLog runs test in virtual time.
func withFastLog(t *testing.T, name string, test func(*testing.T, *fastLog)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			l := &fastLog{proposer: newProposer(env.OSClock{}, Timings{Batches: 1, Forward: time.Hour}, &toy{})}
			l.commitTime = 300 * time.Microsecond
			l.apply = func(b *batch) ([]*wire.Result, error) {
				l.entries.Add(1)
				time.Sleep(l.commitTime)
				return echo(b), nil
			}
			l.forward = func(_ context.Context, _ string, b *batch) ([]*wire.Result, error) {
				l.forwards.Add(1)
				return echo(b), nil
			}
			l.setRoute(1, "")
			defer l.wait()
			defer l.stop()
			test(t, l)
		})
	})
}

func writeTo(session int) []*wire.Command { return writes(fmt.Sprint("s", session), 1, 1, false) }

// commit proposes cmds, and waits for their results.
func (l *fastLog) commit(t *testing.T, cmds []*wire.Command) {
	begun := time.Now()
	if _, err := AwaitResults(t.Context(), func(done func([]*wire.Result, error)) { l.propose(cmds, done, 0) }); err != nil {
		t.Error(err)
	}
	took := time.Since(begun)
	if took > 2*l.commitTime {
		l.delayed.Add(1)
	}
	if took > batchDelayInterval+2*l.commitTime {
		t.Errorf("a proposal has waited for more than one batch delay: %s", took)
	}
}

// writeAtRate starts a write every millisecond, to the sessions in turn, and waits for all results.
func (l *fastLog) writeAtRate(t *testing.T, count, sessions int) {
	for i := range count {
		l.callers.Go(func() { l.commit(t, writeTo(i%sessions)) })
		time.Sleep(time.Millisecond + time.Microsecond) // so that no write coincides with the end of a delay
	}
	l.callers.Wait()
}

// holdWrite turns the batch delay on, and proposes a write that then waits for it. The channel gets the write's outcome.
func (l *fastLog) holdWrite(t *testing.T, forwardedTo uint64) <-chan error {
	for session := range batchDelaySessionsMin {
		l.commit(t, writeTo(session))
	}
	l.entries.Store(0)
	outcome := make(chan error, 1)
	l.propose(writeTo(0), func(_ []*wire.Result, err error) { outcome <- err }, forwardedTo)
	l.expectBatches(t, 0, 0)
	return outcome
}

// expectBatches checks the batches that have started, without letting time pass.
func (l *fastLog) expectBatches(t *testing.T, entries, forwards int64) {
	t.Helper()
	synctest.Wait()
	if l.entries.Load() != entries || l.forwards.Load() != forwards {
		t.Fatalf("%d entries and %d forwarded batches, want %d and %d", l.entries.Load(), l.forwards.Load(), entries, forwards)
	}
}

func TestBatchDelaySavesEntries(t *testing.T) {
	withFastLog(t, "many sessions", func(t *testing.T, l *fastLog) {
		l.writeAtRate(t, 1000, 64)
		if got := l.entries.Load(); got > 510 {
			t.Errorf("1,000 writes in a second took %d entries", got)
		}

		// The batch delay ends with the load.
		time.Sleep(2 * batchDelayWindow)
		l.entries.Store(0)
		l.writeAtRate(t, 100, 1)
		l.expectBatches(t, 100, 0)
	})
	withFastLog(t, "entries that take longer than the batch delay", func(t *testing.T, l *fastLog) {
		l.commitTime = 3 * time.Millisecond
		l.writeAtRate(t, 1000, 64)
		if got := l.entries.Load(); got > 210 {
			t.Errorf("1,000 writes in a second took %d entries, and would take 333 without the batch delay", got)
		}
	})
	withFastLog(t, "few sessions", func(t *testing.T, l *fastLog) {
		l.writeAtRate(t, 300, batchDelaySessionsMin-1)
		l.expectBatches(t, 300, 0)
	})
	withFastLog(t, "follower", func(t *testing.T, l *fastLog) {
		l.setRoute(0, "leader")
		l.writeAtRate(t, 300, 64)
		l.expectBatches(t, 0, 300)
	})
}

func TestBatchDelaySparesCallersWhoWait(t *testing.T) {
	const rounds = 300 // of up to two batches each, which together take less than batchDelayRest
	for _, c := range []struct {
		callers, sessionsEach int
		delayedMax            int64
	}{
		{1, 1, 0},
		{4, 1, 0},
		{1, 64, batchDelayFutileMax},
		{4, 64, 4 * batchDelayFutileMax},
	} {
		withFastLog(t, fmt.Sprintf("%d callers with %d sessions each", c.callers, c.sessionsEach), func(t *testing.T, l *fastLog) {
			for round := range rounds {
				for caller := range c.callers {
					l.callers.Go(func() { l.commit(t, writeTo(caller*c.sessionsEach+round%c.sessionsEach)) })
					time.Sleep(time.Microsecond)
				}
				l.callers.Wait()
			}
			if got := l.delayed.Load(); got > c.delayedMax {
				t.Errorf("%d writes have waited for the batch delay, want at most %d", got, c.delayedMax)
			}
		})
	}
}

func TestWhatEndsTheWaitForTheBatchDelay(t *testing.T) {
	for name, cmds := range map[string][]*wire.Command{
		"a fence":               {{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{}}}},
		"a pivot":               {{Kind: &wire.Command_Pivot{Pivot: &wire.CommitPivot{}}}},
		"a barrier":             {(&toy{}).Noop()},
		"a write with a cancel": append(writeTo(1), &wire.Command{Kind: &wire.Command_Cancel{Cancel: &wire.Cancel{}}}),
		"a large write":         writes("large", 1, 2*lightBytesMax, false),
		"enough writes":         writes("busy", batchDelayCommandsMax-1, 1, false),
	} {
		withFastLog(t, name, func(t *testing.T, l *fastLog) {
			l.holdWrite(t, 0)
			l.delayed.Store(0)
			l.commit(t, cmds)
			if l.delayed.Load() > 0 {
				t.Error("it has waited for the batch delay")
			}
		})
	}
	withFastLog(t, "a new leader", func(t *testing.T, l *fastLog) {
		outcome := l.holdWrite(t, 0)
		l.setRoute(0, "leader")
		l.expectBatches(t, 0, 1)
		if err := <-outcome; err != nil {
			t.Error(err)
		}
		time.Sleep(2 * batchDelayInterval)
		l.expectBatches(t, 0, 1)
	})
	withFastLog(t, "a new term, for a follower's write", func(t *testing.T, l *fastLog) {
		outcome := l.holdWrite(t, 1)
		l.setRoute(2, "")
		if err := <-outcome; wire.CodeOf(err) != wire.Code_NOT_LEADER {
			t.Errorf("the write ends with %v", err)
		}
		time.Sleep(2 * batchDelayInterval)
		l.expectBatches(t, 0, 0)
	})
	withFastLog(t, "Close", func(t *testing.T, l *fastLog) {
		outcome := l.holdWrite(t, 0)
		l.stop()
		l.wait()
		if err := <-outcome; wire.CodeOf(err) != wire.Code_SHUTTING_DOWN {
			t.Errorf("the write ends with %v", err)
		}
		time.Sleep(2 * batchDelayInterval)
		l.expectBatches(t, 0, 0)
	})
}
