package worker

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// A task can emit faster than a client acknowledges, and the outbox would then drop output that the
// client has not received. So the owner delays a task's report while a member is far behind. It waits
// only once for a member that does not catch up (P9): that member gets a gap.

const (
	// backlogMax is the number of unacknowledged pushes up to which a report is not delayed.
	backlogMax = wire.OutboxMax / 2
	// backlogWait is how long a report waits for a member, and backlogPoll how often it checks.
	backlogWait = time.Second
	backlogPoll = 2 * time.Millisecond
)

// paceTaskReport returns when the session's members have room for more pushes, or after backlogWait.
func (w *Worker) paceTaskReport(ctx context.Context, session string) {
	s := w.findSession(session)
	if s == nil {
		return
	}
	until := w.cfg.Clock.Now() + backlogWait
	for hasMemberBehind(s, w.cfg.Clock.Now() >= until) && env.Sleep(ctx, w.cfg.Clock, backlogPoll) == nil {
	}
}

// hasMemberBehind reports whether a report should wait for a member. With giveUp it marks such members
// instead, and reports false.
func hasMemberBehind(s *session, giveUp bool) (behind bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.act == nil {
		return false
	}
	for _, q := range s.members() {
		att := q.att
		switch backlog := s.act.outbox.next - 1 - min(att.pushAcked, s.act.outbox.next-1); {
		case backlog <= backlogMax || att.sent == att.pushAcked:
			att.lagging = false
		case giveUp:
			att.lagging = true
		case !att.lagging:
			behind = true
		}
	}
	return behind
}
