package worker

import (
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// A lane is a map key for a group of requests that back off together after a failure, such as the calls of one client.
// The session's other work goes on while a lane pauses, and may free the space that the lane waits for.
type lane any

// wholeSessionLane is the lane (the key of a backoff) that applies to all requests. While it pauses, the actor starts no
// batch.
type wholeSessionLane struct{}

// retry is the backoff state of one lane, that is, of a group of requests whose first request has had no effect and
// must run again. It is deleted when a Write of the lane takes effect.
type retry struct {
	at    time.Duration // when the requests may run again, on the worker's clock
	pause time.Duration // the length of the last pause
	// waitingSince is the time from which the request has waited for space, or for its app. It is valid if waits is set.
	waitingSince time.Duration
	waits        bool
	// refusal, if not nil, is the log's refusal of the request whose seq it names. That request's next run commits the
	// refusal as its reply, instead of running the handler.
	refusal *wire.Reply
}

// retryOf returns the backoff state of a group of requests, and creates it if necessary. s.mu is held.
func (s *session) retryOf(l lane) *retry {
	if s.retries[l] == nil {
		now := s.w.cfg.Clock.Now()
		s.forgetRetries(now - workRetryMax)
		if s.retries == nil {
			s.retries = map[lane]*retry{}
		}
		s.retries[l] = &retry{at: now}
	}
	return s.retries[l]
}

// forgetRetries deletes the backoff states whose pause ended at or before the given time. If their requests still
// existed, they would have run since. s.mu is held.
func (s *session) forgetRetries(at time.Duration) {
	maps.DeleteFunc(s.retries, func(_ lane, t *retry) bool { return t.at <= at })
}

// isReady reports whether a group of requests may run now. If the group is still backing off, isReady sets the actor's
// timer for the end of the pause. s.mu is held.
func (s *session) isReady(l lane) bool {
	t := s.retries[l]
	if t == nil {
		return true
	}
	left := t.at - s.w.cfg.Clock.Now()
	if left > 0 {
		s.wakeAfter(left)
	}
	return left <= 0
}

// pauseFor keeps a group of requests from running for the given time. s.mu is held.
func (s *session) pauseFor(l lane, d time.Duration) { s.retryOf(l).at = s.w.cfg.Clock.Now() + d }

// backOff pauses a request, and the others in its lane, for twice as long as last time. The pause stays within the
// bounds of the request's policy, and is at most the given limit. s.mu is held.
func (s *session) backOff(r *request, limit time.Duration) {
	t := s.retryOf(r.lane)
	t.pause = min(max(2*t.pause, r.policy.pauseMin), r.policy.pauseMax, limit)
	s.pauseFor(r.lane, t.pause)
}

// waitsForSpace reports whether a refused request should run again later, because the code means a lack of space, and
// the request's policy allows it to wait for longer. It logs the first such refusal. s.mu is held.
func (s *session) waitsForSpace(r *request, code wire.Code) bool {
	if !slices.Contains(r.policy.noSpaceCodes, code) {
		return false
	}
	t, now := s.retryOf(r.lane), s.w.cfg.Clock.Now()
	if !t.waits {
		t.waits, t.waitingSince = true, now
		s.w.cfg.Logger.Error(
			"the writes of a handler were refused; it runs again until there is room",
			"session", s.id,
			"method", r.method,
			"why", handler.RefusalMessage(code),
		)
	}
	return now-t.waitingSince < r.policy.spaceWait
}

// awaitApp makes work without a caller ask for its app again, which costs no commit, so that the work goes on as soon as the app
// is back. After appWait, the next run lists the work with the given error. s.mu is held.
func (s *session) awaitApp(r *request, why error) {
	t, now := s.retryOf(r.lane), s.w.cfg.Clock.Now()
	if !t.waits {
		t.waits, t.waitingSince = true, now
	}
	if now-t.waitingSince >= appWait && !r.isListed {
		t.refusal = r.failWith(why).Reply
	}
	s.backOff(r, workRetry)
}

// awaitsApp reports whether the last run of a lane's work has ended in awaitApp. s.mu is held.
func (s *session) awaitsApp(l lane) bool { return s.retries[l] != nil && s.retries[l].waits }

// wakeup is the timer that starts a session's actor for its next alarm or retry. A session has only one, which is set
// for the earliest of those times.
type wakeup struct {
	timer env.Timer     // nil if it is not set
	at    time.Duration // by the worker's clock
}

func (u *wakeup) stop() {
	if u.timer != nil {
		u.timer.Stop()
	}
	*u = wakeup{}
}

// wakeAfter makes sure that the actor runs after the given time at the latest. Only the earliest time is remembered, so
// a caller whose work is not due when the actor runs must call wakeAfter again. s.mu is held.
func (s *session) wakeAfter(d time.Duration) {
	at := s.w.cfg.Clock.Now() + d
	if s.wakeup.timer != nil && s.wakeup.at <= at {
		return
	}
	s.wakeup.stop()
	s.wakeup = wakeup{at: at, timer: s.w.cfg.Clock.AfterFunc(d, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.wakeup.at == at {
			s.wakeup.stop()
		}
		s.wakeActor()
	})}
}
