package worker

import (
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/worker/handler"
)

// slowHandler is the run time from which a handler is logged as slow, because the session's other requests wait for it.
const slowHandler = time.Second

// timeLimit enforces Config.HandlerTimeout on one run of a handler. The zero value is no limit.
type timeLimit struct {
	w       *Worker
	fence   *handler.Fence
	r       *request
	isQuery bool
	began   time.Duration
	limit   time.Duration
	timer   env.Timer // nil for the handler of an app
}

// startTimeLimit begins the time limit of a request's handler. At the limit it cancels the handler's
// context, which also discards the handler's result. Package app enforces the limit of its handlers, because
// only it can tell a slow handler from an app that does not respond.
func (w *Worker) startTimeLimit(f *handler.Fence, r *request, isQuery bool) timeLimit {
	limit := w.cfg.Tuning.HandlerTimeout(w.cfg.HandlerTimeout)
	if limit == 0 {
		return timeLimit{}
	}
	l := timeLimit{w: w, fence: f, r: r, isQuery: isQuery, began: w.cfg.Clock.Now(), limit: limit}
	if w.runsInApp(r) {
		return l
	}
	return l.withTimer()
}

func (l timeLimit) withTimer() timeLimit {
	timed := l
	timed.timer = l.w.cfg.Clock.AfterFunc(l.limit, func() {
		if l.r.caller.abandon(handler.ErrTimeLimit) {
			l.recordExcess()
		}
	})
	return timed
}

func (l timeLimit) recordExcess() {
	w := l.w
	w.counters.add(HandlerTimedOut)
	kind, name := l.r.meterName()
	if l.isQuery {
		kind = meter.Query
	}
	recordCutOff(&w.cfg, *l.fence, meter.Method{Kind: kind.String(), Name: name}, l.began, meter.TimeLimit)
	w.cfg.Logger.Error(
		"a handler exceeded its time limit; the session waits until it returns",
		"session", l.fence.Session,
		"method", l.r.method,
		"limit", l.limit,
	)
}

// stop cancels the time limit after the handler has returned with the given error. It logs a handler that was slow, or
// that exceeded its limit in an app.
func (l timeLimit) stop(err error) {
	if l.w == nil || l.timer != nil && !l.timer.Stop() {
		return
	}
	took := l.w.cfg.Clock.Now() - l.began
	if err == handler.ErrTimeLimit {
		l.recordExcess()
	} else if took >= slowHandler {
		l.w.cfg.Logger.Warn("a handler was slow; use a task for slow work", "session", l.fence.Session, "method", l.r.method, "took", took)
	}
}
