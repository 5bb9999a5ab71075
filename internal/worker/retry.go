package worker

import (
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// A lane is a comparable value that names the requests which pause together, such as those of one client. A paused
// lane does not delay the session's other work, which may free the space that it waits for.
type lane any

// wholeSession is the lane that pauses all others.
type wholeSession struct{}

// retry is the state of a lane whose first request has had no effect. The next Write of the lane that takes effect deletes it.
type retry struct {
	at    time.Duration // when the lane may run again, by the worker's clock
	pause time.Duration // the length of the last pause
	// roomSince is when the lane began to wait for room, if waits is set.
	roomSince time.Duration
	waits     bool
	// refusal, if not nil, is the reply of the request with its Seq, whose handler does not run again.
	refusal *wire.Reply
}

// retryOf returns the state of a lane, and creates it if necessary. s.mu is held.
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

// forgetRetries drops the lanes that could have run at a time, but have not: their work is gone. s.mu is held.
func (s *session) forgetRetries(at time.Duration) {
	maps.DeleteFunc(s.retries, func(_ lane, t *retry) bool { return t.at <= at })
}

// isReady reports whether a lane is not paused. Otherwise it makes the actor run at the end of the pause. s.mu is held.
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

// pauseFor pauses a lane for d. s.mu is held.
func (s *session) pauseFor(l lane, d time.Duration) { s.retryOf(l).at = s.w.cfg.Clock.Now() + d }

// backOff pauses a request's lane for twice as long as before, within its policy and limit. s.mu is held.
func (s *session) backOff(r *request, limit time.Duration) {
	t := s.retryOf(r.lane)
	t.pause = min(max(2*t.pause, r.policy.pauseMin), r.policy.pauseMax, limit)
	s.pauseFor(r.lane, t.pause)
}

// waitsForRoom reports whether a request that the log has refused with code should run again. s.mu is held.
func (s *session) waitsForRoom(r *request, code wire.Code) bool {
	if !slices.Contains(r.policy.roomCodes, code) {
		return false
	}
	t, now := s.retryOf(r.lane), s.w.cfg.Clock.Now()
	if !t.waits {
		t.waits, t.roomSince = true, now
		s.w.cfg.Logger.Error(
			"the writes of a handler were refused; it runs again until there is room",
			"session",
			s.id,
			"method",
			r.method,
			"why",
			refusalMessage(code),
		)
	}
	return now-t.roomSince < r.policy.roomWait
}

// wakeup is the one timer of a session's actor.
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

// wakeAfter makes the actor run after d, or earlier. A source that is asked too early calls it again. s.mu is held.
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
