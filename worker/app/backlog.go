package app

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/internal/overload"
)

// backlog detects that one user's requests wait for their turns for too long. The app's runQueue cannot see that wait:
// a few busy users have only a few runs at the app, however many they have sent. Nor can an overload.Queue measure it,
// because calls get their turns in no fixed order. The zero value is ready to use.
//
// A request is late if it has waited for callPatience. The user is overloaded once requests have been late without a
// break for overload.Interval, and until none has been refused for overload.HoldTime.
type backlog struct {
	lateSince, lateAt time.Time
	overloadedUntil   time.Time
}

// recordLate records that a request of a user has waited for its turn for callPatience or longer.
func (ts *turns) recordLate(s *share) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	b, now := &s.backlog, time.Now()
	if now.Sub(b.lateAt) > overload.Target {
		b.lateSince = now
	}
	b.lateAt = now
	if now.Sub(b.lateSince) >= overload.Interval {
		b.overloadedUntil = now.Add(overload.HoldTime)
	}
}

// isOverloaded reports whether admit may refuse a user's requests at present.
func (ts *turns) isOverloaded(user wire.CallerKey) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	s := ts.byUser[user]
	return s != nil && time.Now().Before(s.backlog.overloadedUntil)
}

// admit decides about a user's new request, as overload.Queue.Admit does. An overloaded user's request is refused while
// another already waits for the next turn.
func (ts *turns) admit(user wire.CallerKey) (retryAfter time.Duration) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	s, now := ts.byUser[user], time.Now()
	if s == nil || s.waiting.Len() == 0 || !now.Before(s.backlog.overloadedUntil) {
		return 0
	}
	s.backlog.overloadedUntil = now.Add(overload.HoldTime)
	return 2 * overload.Target
}
