package worker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/baton-cluster/baton/internal/wire"
)

// caller tracks whether the sender of a request still waits for the response, and ends the handler's context when it
// stops waiting.
//
// If the sender stops waiting before the handler returns, the handler's outcome is dropped, so a cancelled call changes
// nothing later. A handler whose effects cannot be undone can opt out of that; see the method protect.
type caller struct {
	expires time.Duration // the request's deadline on the worker's clock; 0 if it has none
	span    trace.Span    // the handler's span, or nil; set before the handler runs
	// methodExists is set once the request's method has been found in the node's own application. Metrics use only the
	// names of methods that exist.
	methodExists bool
	appHandler   atomic.Pointer[string] // the method's name for metrics, once an app has confirmed that it has the method

	mu        sync.Mutex
	ctx       context.Context // nil until the handler requests it
	end       context.CancelCauseFunc
	gone      error // why the caller stopped waiting
	returned  bool  // the handler has returned
	protected bool  // cancellation and deadline no longer discard this run
}

var (
	errGaveUp  error = wire.Errorf(wire.Code_CANCELLED, "the caller gave up before the handler had returned; nothing was changed")
	errTooLate error = wire.Errorf(
		wire.Code_DEADLINE_EXCEEDED,
		"the call's deadline passed before the handler had returned; nothing was changed",
	)
	// errNotServed cancels the handlers of a session that this node no longer
	// serves. Their failures are not committed: the client retries at the next
	// owner.
	errNotServed error = wire.Errorf(wire.Code_MOVED, "this node does not serve the session any more")
)

// context returns the handler's context. Most handlers never use it, so it is
// created on demand.
func (c *caller) context(w *Worker) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx != nil {
		return c.ctx
	}
	ctx, end := context.WithCancelCause(w.ctx)
	if c.span != nil {
		ctx = trace.ContextWithSpan(ctx, c.span)
	}
	c.ctx, c.end = ctx, end
	if c.expires > 0 && !c.protected {
		timed, stop := context.WithTimeoutCause(ctx, c.expires-w.cfg.Clock.Now(), errTooLate)
		c.ctx, c.end = timed, func(why error) { end(why); stop() }
	}
	switch {
	case c.gone != nil:
		c.end(c.gone)
	case c.returned:
		c.end(context.Canceled)
	}
	return c.ctx
}

// abandon records that the caller has stopped waiting, and cancels the handler's context with the given cause. It does
// nothing and reports false if the handler has already returned. The same holds after protect, unless the cause is
// errNotServed.
func (c *caller) abandon(why error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.returned || c.protected && why != errNotServed {
		return false
	}
	if c.gone == nil {
		c.gone = why
		if c.end != nil {
			c.end(why)
		}
	}
	return true
}

// protect makes the current run of the handler immune to the caller's cancellation and deadline. It fails if the caller
// has stopped waiting already.
func (c *caller) protect(now time.Duration) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if why := c.errLocked(now); why != nil || c.protected {
		return why
	}
	c.protected = true
	if c.end != nil { // that context has the caller's deadline
		c.end(context.Canceled)
		c.ctx, c.end = nil, nil
	}
	return nil
}

// err returns why the caller has stopped waiting, or nil.
func (c *caller) err(now time.Duration) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.errLocked(now)
}

// markHandlerReturned records that the handler has returned. It returns an error if the
// caller had stopped waiting by then.
func (c *caller) markHandlerReturned(now time.Duration) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	why := c.errLocked(now)
	c.returned = true
	if c.end != nil {
		c.end(context.Canceled)
	}
	return why
}

// resetForRerun prepares for another run of the handler, after a run that had no effect.
func (c *caller) resetForRerun() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.returned, c.protected = false, false
	c.ctx, c.end = nil, nil
}

func (c *caller) errLocked(now time.Duration) error {
	canExpire := c.gone == nil && !c.protected && c.expires > 0
	if !canExpire {
		return c.gone
	}
	hasTimedOut := c.ctx != nil && context.Cause(c.ctx) == errTooLate
	if now >= c.expires || hasTimedOut {
		c.gone = errTooLate
	}
	return c.gone
}
