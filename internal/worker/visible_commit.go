package worker

import (
	"context"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Other nodes take a Write's pushes and messages from their own replicas, for event streams and for receivers. They may do so
// before the owner has the Write's result. Whoever has seen such an effect must not read the earlier state afterwards (P4).
// So a query that arrives while such a Write is in flight waits for its result.

// visibleCommit is a session's commit in flight, if it has pushes or messages. The session's mutex guards it.
type visibleCommit struct {
	isInFlight bool
	settled    chan struct{}       // for the queries of nodes; nil until one waits
	queues     map[*queue]struct{} // of the clients whose queries wait
}

func (v *visibleCommit) begin(cmds []*wire.Command) {
	v.isInFlight = slices.ContainsFunc(cmds, func(c *wire.Command) bool {
		return len(c.GetWrite().GetPushes())+len(c.GetWrite().GetSends()) > 0
	})
}

// holdsQueries reports whether a client's queries must wait. If so, end returns its queue.
func (v *visibleCommit) holdsQueries(q *queue) bool {
	if !v.isInFlight {
		return false
	}
	if v.queues == nil {
		v.queues = map[*queue]struct{}{}
	}
	v.queues[q] = struct{}{}
	return true
}

// whenSettled returns a channel that end closes, or nil if a query need not wait.
func (v *visibleCommit) whenSettled() chan struct{} {
	if v.isInFlight && v.settled == nil {
		v.settled = make(chan struct{})
	}
	return v.settled
}

// end returns the queues whose queries have waited.
func (v *visibleCommit) end() map[*queue]struct{} {
	ended := *v
	*v = visibleCommit{}
	if ended.settled != nil {
		close(ended.settled)
	}
	return ended.queues
}

// endVisibleCommit starts the queries that have waited for the commit in flight. s.mu is held.
func (s *session) endVisibleCommit() {
	for q := range s.visible.end() {
		if s.queues[q.att.name] == q {
			s.startReadyQueries(q)
		}
	}
}

// awaitVisibleCommit returns when the session has the result of the commit that is in flight now, if that one is visible.
func (q nodeQuery) awaitVisibleCommit(ctx context.Context) error {
	s := q.w.findSession(q.sum.ID)
	if s == nil {
		return nil
	}
	s.mu.Lock()
	settled := s.visible.whenSettled()
	s.mu.Unlock()
	if settled == nil {
		return nil
	}
	return q.w.Backend().await(ctx, settled)
}
