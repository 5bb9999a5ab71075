package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Package push decides which frames each client gets. This file says when, and reads old pushes from the local replica.

// Receives implements push.Conn.
func (a *attachment) Receives(recipient string) bool { return a.authenticatedTab().Receives(recipient) }

// sendAllPushes sends each client its unsent pushes. s.mu is held.
func (s *session) sendAllPushes() {
	s.dismissExpelledClients() // they get no push of the Write that has expelled them
	next := s.act.outbox.Last() + 1
	for q := range s.clients() {
		if q.att.listens && s.act.offered == next {
			return // no new push, so skip the loop over possibly thousands of clients
		}
		s.sendPushes(q.att)
	}
	s.act.offered = next
}

// sendPushes sends one client its unsent pushes. s.mu is held.
func (s *session) sendPushes(att *attachment) {
	if att.awaitsAnswer {
		return
	}
	if lags := att.pushes.Deliver(&s.act.outbox, pastPushes{s}); lags {
		pastPushes{s}.sendAfterCatchUp()
	}
}

// historyWait is the state of an activation's wait for the local replica, when listeners need old pushes that the
// replica has not applied yet. One wait serves all listeners.
type historyWait struct {
	running bool
	// settled is the seq up to which the last wait has covered the pushes. If the replica lacks a push below this seq,
	// the push counts as lost, and nobody waits for it again.
	settled uint64
}

// pastPushes implements push.History with the local replica. Only a listener can have to wait for it: the replica has
// all pushes that a partial row left out. Its methods need the session's mutex.
type pastPushes struct{ s *session }

func (h pastPushes) After(seq uint64, maxBytes int) (pushes []*wire.Push, lags bool) {
	s := h.s
	s.w.cfg.View(func(st *state.Reader) {
		if header := st.Header(s.id); header != nil && header.FirstEpoch == s.act.life.FirstEpoch {
			pushes, _ = st.PushesAfter(s.id, seq, maxBytes)
		} else {
			pushes = st.PastPushes(s.act.life.FirstEpoch, seq, maxBytes)
		}
		lags = len(pushes) == 0 && st.Index() < s.act.change>>state.PositionBits && seq+1 >= s.act.history.settled
	})
	return pushes, lags
}

// sendAfterCatchUp starts a goroutine that waits, for catchUpTime at most, until the local replica has caught up with
// the activation, and then sends all clients their pushes.
func (h pastPushes) sendAfterCatchUp() {
	s := h.s
	act := s.act
	if act.history.running {
		return
	}
	act.history.running = true
	index, next := act.change>>state.PositionBits, act.outbox.Last()+1
	s.w.spawn(func() {
		s.w.awaitApplied(index)
		s.mu.Lock()
		defer s.mu.Unlock()
		act.history = historyWait{settled: next}
		if s.act == nil {
			return
		}
		s.act.offered = 0
		if !s.stale && s.freeze == nil {
			s.sendAllPushes()
		}
	})
}
