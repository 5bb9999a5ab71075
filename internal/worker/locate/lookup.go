package locate

import (
	"context"
	"crypto/subtle"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// locateCurrent finds a session that the local state machine does not know, knows with another secret than the one with
// the hash secretHash, or may know in an earlier life. A client that guesses ids or secrets costs no log entry.
func (r *Router) locateCurrent(ctx context.Context, session string, secretHash []byte) (*wire.Location, error) {
	if r.cfg.Leader != nil && !fits(r.LocalLocation(session), secretHash) {
		if _, loc, err := r.cfg.Leader.Peek(ctx, session); err == nil && !fits(loc, secretHash) {
			return loc, nil
		}
	}
	// The entry also tells this node that the earlier entries are committed.
	res, err := r.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: session}}})
	if err != nil {
		return nil, err
	}
	if loc := res[0].GetLocation(); loc != nil {
		return loc, nil
	}
	return nil, wire.Errorf(wire.Code_RETRY, "the cluster does not serve yet: retry")
}

// fits reports whether there is a session, and whether its secret has the given hash unless that is empty.
func fits(loc *wire.Location, secretHash []byte) bool {
	return loc.GetFound() && (len(secretHash) == 0 || subtle.ConstantTimeCompare(secretHash, loc.GetSecretHash()) == 1)
}

// CatchUp returns when the local state machine has all entries that were committed before the call. It waits for a
// request to the leader that begins after the call, and which concurrent calls share.
func (r *Router) CatchUp(ctx context.Context) error { return r.join(ctx, &r.catchUps, r.cfg.CatchUp) }

// CatchUpPassively is CatchUp for a caller that will probably be refused. It costs no log entry, but a follower of an
// idle leader learns of the last commit only after some tenths of a second.
func (r *Router) CatchUpPassively(ctx context.Context) error {
	if r.cfg.Leader == nil {
		return r.CatchUp(ctx)
	}
	return r.join(ctx, &r.passiveCatchUps, func(ctx context.Context) error {
		index, _, err := r.cfg.Leader.Peek(ctx, "")
		if err != nil {
			return r.cfg.CatchUp(ctx) // it waits for a leader
		}
		if r.cfg.Leader.WaitApplied(ctx, index) != nil {
			return errNoQuorum
		}
		return nil
	})
}

var errNoQuorum = wire.Errorf(wire.Code_UNAVAILABLE, "no quorum answered in time: retry, or try another node")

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

// join waits for the next catch-up of l, which is a call of run.
func (r *Router) join(ctx context.Context, l *catchUps, run func(context.Context) error) error {
	l.mu.Lock()
	if l.next == nil {
		l.next = &catchUp{done: make(chan struct{})}
	}
	c := l.next
	if !l.busy {
		l.busy = true
		r.cfg.Spawn(func() { l.runAll(r.ctx, run) })
	}
	l.mu.Unlock()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return errNoQuorum
	}
}

// runAll runs catch-ups one after the other while callers wait.
func (l *catchUps) runAll(ctx context.Context, run func(context.Context) error) {
	for {
		l.mu.Lock()
		c := l.next
		l.next, l.busy = nil, c != nil
		l.mu.Unlock()
		if c == nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, Timeout)
		c.err = run(ctx)
		cancel()
		close(c.done)
	}
}
