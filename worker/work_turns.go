package worker

import (
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// A user has userTurnsMax turns, or userTurnsMin while all users together hold crowdedTurns.
	userTurnsMin = 2
	userTurnsMax = 32
	crowdedTurns = 64
)

// workTurns bounds in how many of one user's sessions alarms and messages run at once, from the handler to the commit. No
// caller paces that work, so a chain letter could otherwise fill the app's queue and the node's memory (P9). The turns are
// those of the session's user, so a guest's work elsewhere cannot delay a room. It is safe for concurrent use.
type workTurns struct {
	mu      sync.Mutex
	total   int
	held    map[string]int
	waiting map[string][]*turnWaiter // oldest first
}

// turnWaiter is a session that asks again when a turn has ended, or after workRetry, because the session that was woken
// for a turn may not need it any more.
type turnWaiter struct {
	s     *session
	timer env.Timer
}

// takeTurn reports whether the batch may run an alarm or a message that the given user has caused. If not, the actor is
// woken later. s.mu is held.
func (b *batch) takeTurn(cause wire.CallerKey) bool {
	s, t, user := b.s, &b.s.w.turns, b.act.opener
	if cause.Kind == wire.CallerUser && cause.Name != user && cause.Name == s.w.readSummary(s.id).Sponsor {
		user = cause.Name
	}
	if user == "" {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if held := t.held[user]; held < userTurnsMin || held < userTurnsMax && t.total < crowdedTurns {
		t.held[user]++
		t.total++
		b.turnOf = user
		return true
	}
	if !slices.ContainsFunc(t.waiting[user], func(w *turnWaiter) bool { return w.s == s }) {
		w := &turnWaiter{s: s}
		w.timer = s.w.cfg.Clock.AfterFunc(workRetry, func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.wake(user, w)
		})
		t.waiting[user] = append(t.waiting[user], w)
	}
	return false
}

// end ends a turn of the user.
func (t *workTurns) end(user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total--
	t.held[user]--
	if t.held[user] == 0 {
		delete(t.held, user)
	}
	if waiting := t.waiting[user]; len(waiting) > 0 {
		t.wake(user, waiting[0])
	}
}

// wake removes a waiter, and starts its actor. t.mu is held.
func (t *workTurns) wake(user string, w *turnWaiter) {
	w.timer.Stop()
	t.waiting[user] = slices.DeleteFunc(t.waiting[user], func(other *turnWaiter) bool { return other == w })
	if len(t.waiting[user]) == 0 {
		delete(t.waiting, user)
	}
	w.s.w.spawn(func() {
		w.s.mu.Lock()
		defer w.s.mu.Unlock()
		if w.s.act != nil {
			w.s.wakeActor()
		}
	})
}
