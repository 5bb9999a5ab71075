package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The outbox keeps pushes only until the members have received them. A listener gets earlier pushes from
// the push history of the local state machine, which may lag behind the activation.

// pastPushBatchBytes limits one read of the history to as many pushes as a listener may have in flight.
const pastPushBatchBytes = wire.OutboxMax * wire.PastPushOverheadBytes

// historyWait is an activation's wait for the local state machine, on behalf of all its listeners.
type historyWait struct {
	running bool
	// settled is the seq below which a push that the local history lacks counts as lost.
	settled uint64
}

// pastPushes serves a session's listeners from the push history. Its methods need the session's mutex.
type pastPushes struct{ s *session }

// isBehindOutbox reports whether a listener's next push is no longer in the outbox.
func (h pastPushes) isBehindOutbox(att *attachment) bool {
	act := h.s.act
	return att.listens && att.sent+1 < act.next-uint64(len(act.outbox))
}

// read returns the next pushes after seq that the local history holds. If there are none,
// lags reports whether they may still appear.
func (h pastPushes) read(seq uint64, maxBytes int) (pushes []*wire.Push, lags bool) {
	s := h.s
	s.w.cfg.View(func(st *store.Reader) {
		if header := st.Header(s.id); header != nil && header.FirstEpoch == s.act.life.FirstEpoch {
			pushes, _ = st.PushesAfter(s.id, seq, maxBytes)
		} else {
			pushes = st.PastPushes(s.act.life.FirstEpoch, seq, maxBytes)
		}
		lags = len(pushes) == 0 && st.Index() < s.act.change>>store.PositionBits && seq+1 >= s.act.history.settled
	})
	return pushes, lags
}

// firstSeqFor returns the seq of the next push that a client will get.
func (h pastPushes) firstSeqFor(att *attachment) uint64 {
	s := h.s
	first := s.act.nextPushAfter(att.sent)
	if !h.isBehindOutbox(att) {
		return first
	}
	switch pushes, lags := h.read(att.sent, 1); {
	case lags:
		return att.sent + 1
	case len(pushes) > 0:
		return min(first, pushes[0].GetSeq())
	}
	return first
}

// send sends a listener the pushes that precede the outbox. It reports false if the
// outbox's pushes must wait, for an acknowledgement or for the local state machine.
func (h pastPushes) send(att *attachment) bool {
	s := h.s
	for h.isBehindOutbox(att) {
		if att.awaitsAck || att.sent >= att.pushAcked+wire.OutboxMax {
			return false
		}
		pushes, lags := h.read(att.sent, pastPushBatchBytes)
		if lags {
			h.sendAfterCatchUp()
			return false
		}
		outboxFirst := s.act.nextPushAfter(att.sent)
		if len(pushes) == 0 || pushes[0].GetSeq() >= outboxFirst {
			break
		}
		for _, p := range pushes {
			if p.GetSeq() < outboxFirst && !s.sendPush(att, p) {
				return false
			}
		}
	}
	return true
}

// sendAfterCatchUp sends the clients their pushes once the local state machine has reached the
// activation, or has failed to in time.
func (h pastPushes) sendAfterCatchUp() {
	s := h.s
	act := s.act
	if act.history.running {
		return
	}
	act.history.running = true
	index, next := act.change>>store.PositionBits, act.next
	s.w.spawn(func() {
		s.w.awaitApplied(index)
		s.mu.Lock()
		defer s.mu.Unlock()
		act.history = historyWait{settled: next}
		if s.act == nil {
			return
		}
		if s.act.offered = 0; !s.stale && s.freeze == nil {
			s.sendAllPushes()
		}
	})
}
