package group

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// heldLog is where a proposer's batches go: each waits there for its release.
type heldLog struct {
	prop    *proposer
	arrived chan *batch
	release chan struct{}

	mu    sync.Mutex
	order []int // which proposals were answered
}

func newHeldLog() *heldLog {
	l := &heldLog{arrived: make(chan *batch, 64), release: make(chan struct{})}
	l.prop = newProposer(env.OSClock{}, Timings{Forward: 1 << 40, Batches: 1}, &toy{})
	l.prop.apply = func(b *batch) ([]*wire.Result, error) {
		l.arrived <- b
		<-l.release
		return make([]*wire.Result, b.commands), nil
	}
	l.prop.forward = func(_ context.Context, _ string, b *batch) ([]*wire.Result, error) { return l.prop.apply(b) }
	return l
}

func (p *proposer) setRoute(term uint64, addr string) {
	p.updateRoute(func() (uint64, string) { return term, addr })
}

// propose queues n proposals and waits until nothing more happens.
func (l *heldLog) propose(t *testing.T, from, n int) {
	for i := from; i < from+n; i++ {
		l.prop.propose([]*wire.Command{locate(fmt.Sprint(i))}, func(_ []*wire.Result, err error) {
			if err != nil {
				t.Errorf("proposal %d: %v", i, err)
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			l.order = append(l.order, i)
		}, 0)
	}
	synctest.Wait()
}

// sizes are those of the batches that arrived since it was asked last.
func (l *heldLog) sizes() (sizes []int) {
	for len(l.arrived) > 0 {
		sizes = append(sizes, (<-l.arrived).commands)
	}
	return sizes
}

func (l *heldLog) expect(t *testing.T, what string, want ...int) {
	t.Helper()
	if got := l.sizes(); !slices.Equal(got, want) {
		t.Fatalf("%s: batches of %v commands are under way, want %v", what, got, want)
	}
}

// TestEntriesGoOneByOne: into the own log goes one batch at a time; what is
// proposed meanwhile shares the next.
func TestEntriesGoOneByOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHeldLog()
		l.prop.setRoute(1, "")
		l.propose(t, 0, 1)
		l.expect(t, "one proposal", 1)
		l.propose(t, 1, 5)
		l.expect(t, "others meanwhile")
		l.release <- struct{}{}
		synctest.Wait()
		l.expect(t, "after the first", 5)
		close(l.release)
		l.prop.wait()
		if !slices.Equal(l.order, []int{0, 1, 2, 3, 4, 5}) {
			t.Fatalf("answered in the order %v", l.order)
		}
	})
}

// TestForwardedBatchesDoNotWait: to the leader goes what there is, up to
// forwardsMax batches at a time, as they share its entries.
func TestForwardedBatchesDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHeldLog()
		l.prop.setRoute(0, "leader")
		for i := range forwardsMax {
			l.propose(t, i, 1)
			l.expect(t, "one more", 1)
		}
		l.propose(t, forwardsMax, 3)
		l.expect(t, "with as many under way as may be")
		l.release <- struct{}{}
		synctest.Wait()
		l.expect(t, "with space for one", 3)
		close(l.release)
		l.prop.wait()
		if len(l.order) != forwardsMax+3 {
			t.Fatalf("%d proposals were answered, want %d", len(l.order), forwardsMax+3)
		}
	})
}

// TestWhatIsAwaitedIsAnnounced: a barrier that came from another node is followed by
// an entry, with which that node hears of its commit;
// nothing follows a barrier of this node's own, nor the
// entry that follows.
func TestWhatIsAwaitedIsAnnounced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHeldLog()
		close(l.release)
		l.prop.setRoute(1, "")
		barrier := func(forwardedTo uint64) {
			l.prop.propose([]*wire.Command{toyCommand("")}, func([]*wire.Result, error) {}, forwardedTo)
			synctest.Wait()
		}
		barrier(0)
		l.expect(t, "a barrier of this node's own", 1)
		barrier(1)
		l.expect(t, "a barrier of another node's", 1, 1)
		both := &batch{}
		for _, forwarded := range []bool{false, true} {
			g, err := newProposal(&toy{}, []*wire.Command{toyCommand("")}, nil)
			if err != nil {
				t.Fatal(err)
			}
			g.forwarded = forwarded
			both.units = append(both.units, &unit{g: g, to: 1})
		}
		if !both.followersAwait(&toy{}) {
			t.Fatal("a barrier of another node's is not awaited after one of this node's own")
		}
		l.prop.publishCommit()
		synctest.Wait()
		l.expect(t, "an announcement", 1)
		l.prop.setRoute(0, "leader")
		l.prop.publishCommit()
		synctest.Wait()
		l.expect(t, "an announcement where another node leads")
		l.prop.wait()
	})
}

// TestResultsThatFitNoAnswer: a leader that cannot answer a batch, since its results
// are too large together, gets it in parts; later ones are whole again.
func TestResultsThatFitNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fit = 4
		l := newHeldLog()
		var sent []int
		l.prop.forward = func(_ context.Context, _ string, b *batch) ([]*wire.Result, error) {
			l.mu.Lock()
			defer l.mu.Unlock()
			if sent = append(sent, b.commands); len(sent) > 2000 {
				return nil, wire.Errorf(wire.Code_BAD_REQUEST, "for ever")
			}
			if b.commands > fit {
				return nil, wire.Errorf(wire.Code_REPLY_TOO_LARGE, "the answer is too large")
			}
			return make([]*wire.Result, b.commands), nil
		}
		var cmds []*wire.Command
		for i := range 500 * fit {
			cmds = append(cmds, locate(fmt.Sprint("of one proposal ", i)))
		}
		var results []*wire.Result
		l.prop.propose(cmds, func(rs []*wire.Result, err error) {
			results = rs
			if err != nil {
				t.Error(err)
			}
		}, 0)
		l.propose(t, 0, 10*fit)
		l.prop.setRoute(0, "leader")
		synctest.Wait()
		l.prop.wait()
		if len(results) != len(cmds) || len(l.order) != 10*fit {
			t.Fatalf("%d results of %d, %d proposals of %d answered; batches of %v", len(results), len(cmds), len(l.order), 10*fit, sent)
		}
	})
}

// TestResultThatFitsNoAnswer: a lone command whose result the leader cannot send is not
// proposed again for ever, in front of all others.
func TestResultThatFitsNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newHeldLog()
		l.prop.retry = func() {}
		sent := 0
		l.prop.forward = func(context.Context, string, *batch) ([]*wire.Result, error) {
			if sent++; sent > 100 {
				return nil, wire.Errorf(wire.Code_BAD_REQUEST, "for ever")
			}
			return nil, wire.Errorf(wire.Code_REPLY_TOO_LARGE, "the answer is too large")
		}
		var got error
		l.prop.propose([]*wire.Command{locate("large")}, func(_ []*wire.Result, err error) { got = err }, 0)
		l.prop.setRoute(0, "leader")
		time.Sleep(time.Minute)
		l.prop.wait()
		if wire.CodeOf(got) != wire.Code_REPLY_TOO_LARGE {
			t.Errorf("%v", got)
		}
	})
}

// Only a batch that followers wait for is sent to all of them without delay.
func TestAwaitedBatchIsExpedited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, expedited := newHeldLog(), 0
		l.prop.expedite = func() { expedited++ }
		l.prop.setRoute(1, "")
		close(l.release)
		for want, cmd := range []*wire.Command{toyCommand("word"), (&toy{}).Noop()} {
			l.prop.propose([]*wire.Command{cmd}, func([]*wire.Result, error) {}, 1)
			synctest.Wait()
			if expedited != want {
				t.Errorf("after %v: expedited %d times, want %d", cmd, expedited, want)
			}
		}
		l.prop.wait()
	})
}

// P11: a leader that wakes up learns at the same moment that it has lost the lead, and who has won it.
func TestOldRouteDoesNotReplaceANewOne(t *testing.T) {
	p := newHeldLog().prop
	var other sync.WaitGroup
	p.updateRoute(func() (uint64, string) {
		other.Go(func() { p.setRoute(0, "leader") })
		for range 10_000 {
			runtime.Gosched()
		}
		return 0, ""
	})
	other.Wait()
	if addr := p.currentRoute().addr; addr != "leader" {
		t.Errorf("batches go to %q", addr)
	}
}
