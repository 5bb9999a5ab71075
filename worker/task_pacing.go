package worker

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// A task can emit faster than a client acknowledges, and the outbox would then drop output that the
// client has not received. So the owner delays a task's report while a member is far behind. It waits
// only once for a member that does not catch up (P9): that member gets a gap.

const (
	// backlogWait is how long a task's output is delayed for a client that is behind with its pushes. backlogPoll is
	// how often the worker checks whether the client has caught up.
	backlogWait = time.Second
	backlogPoll = 2 * time.Millisecond
)

// paceTaskReport delays a task's output while an attached client of the session is far behind with its pushes, for
// backlogWait at most.
func (w *Worker) paceTaskReport(ctx context.Context, session string) {
	s := w.findSession(session)
	if s == nil {
		return
	}
	until := w.cfg.Clock.Now() + backlogWait
	for hasMemberBehind(s, w.cfg.Clock.Now() >= until) && env.Sleep(ctx, w.cfg.Clock, backlogPoll) == nil {
	}
}

// hasMemberBehind reports whether a task's output should wait, because an attached client has too many
// unacknowledged pushes. If the boolean is true, it reports false instead, and marks such clients, so that no output
// waits for them until they have caught up.
func hasMemberBehind(s *session, giveUp bool) (behind bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.act == nil {
		return false
	}
	for _, q := range s.members() {
		if q.att.pushes.HoldsBackOutput(&s.act.outbox, giveUp) {
			behind = true
		}
	}
	return behind
}
