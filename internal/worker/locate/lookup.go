package locate

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// lookupsMax bounds the sessions that a node looks up in the log within a second.
const lookupsMax = 100

// lookupCount counts the lookups of the current second.
type lookupCount struct {
	mu     sync.Mutex
	second time.Duration
	count  int
}

// catchUps lets concurrent callers share one request to the leader.
type catchUps struct {
	mu   sync.Mutex
	next *catchUp // the next catch-up, not yet started
	busy bool
}

// catchUp is done when the state machine has applied all entries that were
// committed when it began.
type catchUp struct {
	done chan struct{}
	err  error
}

// locateInLog finds a session that the local state machine does not know, or knows with another secret. Each lookup
// costs a log command, which is too much if clients guess ids or secrets. Beyond lookupsMax, lookups instead
// wait together until the state machine has caught up.
func (r *Router) locateInLog(ctx context.Context, session string) (*wire.Location, error) {
	if r.cfg.CatchUp != nil && r.lookups.countAndCheckLimit(r.cfg.Clock.Now()) {
		if err := r.CatchUp(ctx); err != nil {
			return nil, err
		}
		return r.LocalLocation(session), nil
	}
	res, err := r.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: session}}})
	if err != nil {
		return nil, err
	}
	if loc := res[0].GetLocation(); loc != nil {
		return loc, nil
	}
	return nil, wire.Errorf(wire.Code_RETRY, "the cluster does not serve yet: retry")
}

// countAndCheckLimit counts a lookup, and reports whether it exceeds lookupsMax.
func (l *lookupCount) countAndCheckLimit(now time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if second := now.Truncate(time.Second); second != l.second {
		l.second, l.count = second, 0
	}
	l.count++
	return l.count > lookupsMax
}

// CatchUp returns when the local state machine has all entries that were committed before the call. It waits for a
// request to the leader that begins after the call, and which concurrent calls share.
func (r *Router) CatchUp(ctx context.Context) error {
	l := &r.catchUps
	l.mu.Lock()
	if l.next == nil {
		l.next = &catchUp{done: make(chan struct{})}
	}
	c := l.next
	if !l.busy {
		l.busy = true
		r.cfg.Spawn(r.runCatchUps)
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
func (r *Router) runCatchUps() {
	l := &r.catchUps
	for {
		l.mu.Lock()
		c := l.next
		l.next, l.busy = nil, c != nil
		l.mu.Unlock()
		if c == nil {
			return
		}
		ctx, cancel := context.WithTimeout(r.ctx, Timeout)
		c.err = r.cfg.CatchUp(ctx)
		cancel()
		close(c.done)
	}
}
