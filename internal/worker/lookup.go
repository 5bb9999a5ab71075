package worker

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// lookupsMax bounds the sessions that a node looks up in the log within a second.
const lookupsMax = 100

// lookups finds sessions that the local state machine, which may lag, does not
// know, or knows with another secret. Each lookup costs a log command, which is
// too much if clients guess ids or secrets. Beyond lookupsMax, lookups instead
// wait together until the state machine has caught up.
type lookups struct {
	w *Worker

	mu     sync.Mutex
	second time.Duration
	count  int
	next   *catchUp // the next catch-up, not yet started
	busy   bool
}

// catchUp is done when the state machine has applied all entries that were
// committed when it began.
type catchUp struct {
	done chan struct{}
	err  error
}

func (l *lookups) locateSession(ctx context.Context, session string) (*wire.Location, error) {
	if l.w.cfg.CatchUp != nil && l.countAndCheckLimit(l.w.cfg.Clock.Now()) {
		if err := l.awaitCatchUp(ctx); err != nil {
			return nil, err
		}
		return l.w.localLocation(session), nil
	}
	res, err := l.w.proposeAndWait(ctx, &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: session}}})
	if err != nil {
		return nil, err
	}
	if loc := res[0].GetLocation(); loc != nil {
		return loc, nil
	}
	return nil, wire.Errorf(wire.Code_RETRY, "the cluster does not serve yet: retry")
}

// countAndCheckLimit counts a lookup, and reports whether it exceeds lookupsMax.
func (l *lookups) countAndCheckLimit(now time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if second := now.Truncate(time.Second); second != l.second {
		l.second, l.count = second, 0
	}
	l.count++
	return l.count > lookupsMax
}

// awaitCatchUp waits for a catchUp that begins after the call.
func (l *lookups) awaitCatchUp(ctx context.Context) error {
	l.mu.Lock()
	if l.next == nil {
		l.next = &catchUp{done: make(chan struct{})}
	}
	c := l.next
	if !l.busy {
		l.busy = true
		l.w.spawn(l.runCatchUps)
	}
	l.mu.Unlock()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return wire.Errorf(wire.Code_UNAVAILABLE, "no quorum answered in time: retry, or try another node")
	}
}

// runCatchUps runs catch-ups one after the other while callers wait.
func (l *lookups) runCatchUps() {
	for {
		l.mu.Lock()
		c := l.next
		l.next, l.busy = nil, c != nil
		l.mu.Unlock()
		if c == nil {
			return
		}
		ctx, cancel := context.WithTimeout(l.w.ctx, attachTimeout)
		c.err = l.w.cfg.CatchUp(ctx)
		cancel()
		close(c.done)
	}
}
