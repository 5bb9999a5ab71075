package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// An activation has at most the pushes of its outbox in memory. Clients get earlier pushes from the session's log of pushes
// in the local replica. Only a listener can have to wait for it: the replica has all pushes that a partial row left out.

// pastPushBatchBytes limits one read of the history to as many pushes as a client may have in flight.
const pastPushBatchBytes = wire.OutboxMax * wire.PastPushOverheadBytes

// historyWait is an activation's wait for the local state machine, on behalf of all its listeners.
type historyWait struct {
	running bool
	// settled is the seq below which a push that the local history lacks counts as lost.
	settled uint64
}

// pastPushes serves a session's clients from the replica's log of pushes. Its methods need the session's mutex.
type pastPushes struct{ s *session }

// isBehindOutbox reports whether a listener's next push is no longer in the outbox.
func (h pastPushes) isBehindOutbox(att *attachment) bool {
	return att.listens && att.sent < h.s.act.outbox.firstSeq()-1
}

// resumeAfter returns the seq after which a client continues, and whether that lies before the pushes in memory. Only a
// listener gets pushes that have left the outbox.
func (h pastPushes) resumeAfter(att *attachment) (seq uint64, isPast bool) {
	out := &h.s.act.outbox
	seq = min(att.sent, out.next-1)
	if !att.listens {
		seq = max(seq, out.firstSeq()-1)
	}
	return seq, seq+1 < out.firstSeqInMemory()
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

// hideBeforeOutbox lets a member that returns pass the pushes directly before the outbox, as far as they are private to others.
// It gets no other push that has left the outbox, but these must not count as lost.
func (h pastPushes) hideBeforeOutbox(att *attachment) {
	if att.listens || att.guest || att.fresh {
		return
	}
	end := h.s.act.outbox.firstSeq()
	first := end
	for ; first-1 > att.sent; first-- {
		pushes, _ := h.read(first-2, 1)
		if len(pushes) == 0 || pushes[0].GetSeq() != first-1 || att.authenticatedTab().Receives(pushes[0].GetRecipient()) {
			break
		}
	}
	if first < end {
		att.hide(first, end-first)
	}
}

// firstSeqFor returns the seq with which a client's next frame of pushes will begin.
func (h pastPushes) firstSeqFor(att *attachment) uint64 {
	if run := att.hidden.unsent; run.count > 0 {
		return run.first
	}
	seq, isPast := h.resumeAfter(att)
	if !isPast {
		return seq + 1
	}
	inMemory := h.s.act.outbox.firstSeqInMemory()
	switch pushes, lags := h.read(seq, 1); {
	case lags:
		return seq + 1
	case len(pushes) > 0:
		return min(inMemory, pushes[0].GetSeq())
	}
	return inMemory
}

// send sends a client the pushes that precede those in memory. It reports false if the latter must wait, for an
// acknowledgement or for the replica.
func (h pastPushes) send(att *attachment) bool {
	s := h.s
	for seq, isPast := h.resumeAfter(att); isPast; seq, isPast = h.resumeAfter(att) {
		if att.awaitsAck || att.isWindowFull() {
			return false
		}
		pushes, lags := h.read(seq, pastPushBatchBytes)
		if lags {
			h.sendAfterCatchUp()
			return false
		}
		inMemory := s.act.outbox.firstSeqInMemory()
		if len(pushes) == 0 || pushes[0].GetSeq() >= inMemory {
			break
		}
		for _, p := range pushes {
			if p.GetSeq() < inMemory && !s.sendPush(att, p) {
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
	index, next := act.change>>store.PositionBits, act.outbox.next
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
