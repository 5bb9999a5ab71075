package backend

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

const (
	// unknownTypeWait is how long a request waits for the first app of its session's type while other apps are connected.
	unknownTypeWait = 2 * time.Second
	// lastAttemptTime is the time that an attempt needs before the deadline, at most. A request that waits for an app ends
	// between two attempts, so that its error is NO_APP.
	lastAttemptTime = 250 * time.Millisecond
)

// appWait paces the attempts of a request that finds no app. The zero value is ready to use.
type appWait struct {
	waited, pause time.Duration
}

// awaitApp pauses after an attempt that has failed with NO_APP. It reports false if that is the request's outcome.
func (c *Caller) awaitApp(ctx context.Context, session string, w *appWait) bool {
	w.pause = min(max(2*w.pause, pauseMin), pauseMax)
	if at, ok := ctx.Deadline(); ok && time.Until(at) < w.pause+min(w.waited/4, lastAttemptTime) {
		return false
	}
	if w.waited += w.pause; w.waited > unknownTypeWait && c.cfg.Router.IsOfUnknownType(session) {
		return false
	}
	return env.Sleep(ctx, c.cfg.Clock, w.pause) == nil
}
