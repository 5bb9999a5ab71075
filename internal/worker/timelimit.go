package worker

import (
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/observe/meter"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// slowHandler is the duration from which a handler is logged: the session's other requests wait
// for that long.
const slowHandler = time.Second

var errTimeLimit error = wire.Errorf(wire.Code_HANDLER_TIMEOUT, "the handler exceeded the server's time limit; nothing was changed")

// timeLimit enforces Config.HandlerTimeout on one run of a handler. The zero value is no limit.
type timeLimit struct {
	w       *Worker
	session string
	r       *request
	began   time.Duration
	timer   env.Timer
}

// startTimeLimit begins the time limit of a request's handler. At the limit it cancels the handler's
// context, which also discards the handler's result.
func (w *Worker) startTimeLimit(f *handler.Fence, r *request, isQuery bool) timeLimit {
	if w.cfg.HandlerTimeout == 0 {
		return timeLimit{}
	}
	began := w.cfg.Clock.Now()
	return timeLimit{w, f.Session, r, began, w.cfg.Clock.AfterFunc(w.cfg.HandlerTimeout, func() {
		if r.caller.abandon(errTimeLimit) {
			w.counters.add(HandlerTimedOut)
			kind, name := r.meterName()
			if isQuery {
				kind = meter.Query
			}
			recordCutOff(&w.cfg, *f, meter.Method{Kind: kind.String(), Name: name}, began, meter.TimeLimit)
			w.cfg.Logger.Error("a handler exceeded its time limit; the session waits until it returns", "session", f.Session, "method", r.method, "limit", w.cfg.HandlerTimeout)
		}
	})}
}

// stop ends the limit when the handler has returned, and logs a slow handler.
func (l timeLimit) stop() {
	if l.timer == nil || !l.timer.Stop() {
		return
	}
	if took := l.w.cfg.Clock.Now() - l.began; took >= slowHandler {
		l.w.cfg.Logger.Warn("a handler was slow; use a task for slow work", "session", l.session, "method", l.r.method, "took", took)
	}
}
