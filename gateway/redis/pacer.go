package redis

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// The gateway counts work in the units of package keyspace: about a nanosecond of one processor.
const (
	workCommand = 1000 // cost of parsing a command and writing its reply
	workRead    = 1500 // cost of each operation of a query
	workWrite   = 4000 // cost of each operation of a write
	workLogByte = 8    // cost of each byte in the log, which all nodes receive and sync

	// wideWindow bounds the work that one user has in flight. narrowWindow
	// replaces it while other users write, so that their requests wait behind at
	// most that much work.
	wideWindow   = 16_000_000
	narrowWindow = 160_000
	// heavyWork is the work above which a request counts as expensive.
	heavyWork = 400_000

	// pauseCredit is how much pacing delay a user who was idle may skip, which allows a short
	// burst of requests.
	pauseCredit = 50 * time.Millisecond
	// A request blocks the state machine for all users while it runs, so long requests are
	// penalized. After a request its user pauses for a multiple of its work. That multiple
	// rises by one for each stallStep of work, up to stallFactorMax.
	stallStep      = 5_000
	stallFactorMax = 400
	pauseMax       = 4 * time.Second
)

// pauseFactor is the ratio of a user's pauses to the work of its requests, while other users write.
// localPauseFactor is the same for the gateway's own work, which holds no lock and is not replicated.
func pauseFactor() uint64      { return uint64(max(64/runtime.GOMAXPROCS(0), 4)) }
func localPauseFactor() uint64 { return uint64(max(24/runtime.GOMAXPROCS(0), 1)) }

// cpuPacer limits a user's share of CPU time: each piece of work adds a pause, and later work
// waits until the pauses have passed.
type cpuPacer struct {
	mu   sync.Mutex
	next time.Time // earliest start of further work
}

// addPause delays later work by a pause.
func (p *cpuPacer) addPause(pause time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if earliest := time.Now().Add(-pauseCredit); p.next.Before(earliest) {
		p.next = earliest
	}
	p.next = p.next.Add(pause)
}

// remainingPause returns how long work has to wait now.
func (p *cpuPacer) remainingPause() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(time.Until(p.next), 0)
}

// wait returns when the pauses so far have passed, or ctx has ended.
func (p *cpuPacer) wait(ctx context.Context) {
	delay := p.remainingPause()
	if delay == 0 {
		return
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// workGate admits a user's requests to the cluster in the order of their arrival. It bounds their work
// in flight, and paces them by the work that earlier requests took.
type workGate struct {
	cpuPacer
	window *semaphore.Weighted
	// excess is the ratio of actual to expected work in recent requests, in sixteenths. It rises
	// immediately and decays slowly.
	excess atomic.Uint64
}

func newWorkGate() *workGate { return &workGate{window: semaphore.NewWeighted(wideWindow)} }

// permit allows one request to be sent. Until it is released, its work counts towards the
// gate's limit on work in flight.
type permit struct {
	gate      *workGate
	expected  uint64 // the expected work
	weight    int64
	contended bool
}

// acquirePermit waits until a request with the given work may be sent. It fails if too much
// other work is still in flight at the deadline, or when ctx is cancelled.
func (g *workGate) acquirePermit(ctx context.Context, work uint64, contended bool, deadline time.Time) (permit, error) {
	weight := max(work, work*g.excess.Load()/16)
	if contended {
		weight *= wideWindow / narrowWindow
	}
	p := permit{g, work, int64(min(weight, wideWindow)), contended}
	if !g.window.TryAcquire(p.weight) {
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		switch g.window.Acquire(ctx, p.weight) {
		case context.DeadlineExceeded:
			return p, errLate
		case context.Canceled:
			return p, errShutdown
		}
	}
	if contended {
		g.wait(ctx)
	}
	return p, nil
}

// release releases the permit and accounts for the request's actual work.
func (p permit) release(work uint64) {
	if p.contended {
		factor := max(pauseFactor(), min(work/stallStep, stallFactorMax))
		p.gate.addPause(min(time.Duration(work*factor), pauseMax))
	}
	excess := p.gate.excess.Load()
	p.gate.excess.Store(max(16*work/p.expected, excess-excess/8))
	p.gate.window.Release(p.weight)
}
