package task

import (
	"context"
	"time"
)

// timeLimit is the context of an attempt. It is like that of context.WithTimeoutCause, but each step and each new
// checkpoint renews the limit. So it reports no deadline: context.WithTimeout would ignore any timeout beyond that.
type timeLimit struct {
	context.Context
	cancel context.CancelCauseFunc
	limit  time.Duration
	// child ends with Context, and supplies the channel of Done. If package context found the channel of Context there, it
	// would bypass Err, and derived contexts would end with context.Canceled after a timeout.
	child       context.Context
	cancelChild context.CancelFunc
	timer       *time.Timer
}

// withTimeLimit returns a context that ends with errTimedOut after the limit. The caller must call stop.
func withTimeLimit(parent context.Context, limit time.Duration) *timeLimit {
	l := &timeLimit{limit: limit}
	l.Context, l.cancel = context.WithCancelCause(parent)
	l.child, l.cancelChild = context.WithCancel(l.Context)
	l.timer = time.AfterFunc(limit, func() { l.cancel(errTimedOut) })
	return l
}

func (l *timeLimit) Done() <-chan struct{} { return l.child.Done() }

func (l *timeLimit) Err() error {
	err := l.child.Err()
	if err != nil && context.Cause(l.Context) == error(errTimedOut) {
		return context.DeadlineExceeded
	}
	return err
}

// pause stops the time while Baton itself works, until renew.
func (l *timeLimit) pause() { l.timer.Stop() }

// renew begins the whole limit again.
func (l *timeLimit) renew() { l.timer.Reset(l.limit) }

func (l *timeLimit) stop() {
	l.timer.Stop()
	l.cancel(context.Canceled)
	l.cancelChild()
}

// cutOff returns why the attempt was cut off, or nil if it may still run.
func (l *timeLimit) cutOff() error { return context.Cause(l.Context) }
