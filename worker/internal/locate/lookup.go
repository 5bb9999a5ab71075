package locate

import (
	"context"
	"crypto/subtle"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// locateCurrent returns the up-to-date location of a session of this cell. It is for cases in which the local replica
// may be out of date: the replica lacks the session, has a secret whose hash is not secretHash, or may have an earlier
// session with the same id.
//
// Normally locateCurrent commits a Locate command. But if both the replica and the leader say that the session is
// missing or has another secret, it returns the leader's answer, so a client that guesses ids or secrets costs no log
// entry.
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

// fits reports whether loc describes an existing session whose secret has the given hash. An empty secretHash matches
// any secret.
func fits(loc *wire.Location, secretHash []byte) bool {
	return loc.GetFound() && (len(secretHash) == 0 || subtle.ConstantTimeCompare(secretHash, loc.GetSecretHash()) == 1)
}

// CatchUp returns when the local replica has applied all entries that were committed before the call. Concurrent calls
// share one request to the leader, but never a request that began before the call.
func (r *Router) CatchUp(ctx context.Context) error {
	if r.cfg.CatchUp == nil { // the replica never lags
		return nil
	}
	return r.join(ctx, &r.catchUps, r.cfg.CatchUp)
}

// CatchUpPassively waits, like CatchUp, until the local replica has applied all entries that were committed before the
// call. Unlike CatchUp it normally writes no log entry, so it suits requests that will probably be refused, such as
// those of unauthenticated clients. It is slower: if the leader is idle, a follower learns of the last commit only after some tenths
// of a second.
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

// catchUps lets concurrent callers that wait for the local replica to become current share one request to the leader.
// One request runs at a time, and all callers that arrive meanwhile share the next.
type catchUps struct {
	mu   sync.Mutex
	next *catchUp // the request that new callers join; it has not started yet, and may be nil
	busy bool
}

// catchUp is done when the state machine has applied all entries that were
// committed when it began.
type catchUp struct {
	done chan struct{}
	err  error
}

// join waits for the next shared request in l, and returns its error. It starts the goroutine that runs the requests,
// if necessary; each request is one call of the callback run. If ctx ends first, join fails with UNAVAILABLE.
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

// runAll calls the callback run once for each group of waiting callers, one call after the other, and passes the result
// to that group. It returns when no caller waits.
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
