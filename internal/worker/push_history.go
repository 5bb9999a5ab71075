package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// An activation has at most the pushes of its outbox in memory. Clients get earlier pushes from the session's log of pushes
// in the local replica. Only a listener can have to wait for it: the replica has all pushes that a partial row left out.

// pastPushBatchBytes bounds one read of old pushes from the local replica. It allows at most as many pushes as a client
// may have unacknowledged.
const pastPushBatchBytes = wire.OutboxMax * wire.PastPushOverheadBytes

// historyWait is the state of an activation's wait for the local replica, when listeners need old pushes that the
// replica has not applied yet. One wait serves all listeners.
type historyWait struct {
	running bool
	// settled is the seq up to which the last wait has covered the pushes. If the replica lacks a push below this seq,
	// the push counts as lost, and nobody waits for it again.
	settled uint64
}

// pastPushes sends a session's clients the pushes that the activation no longer has in memory, by reading them from the
// local replica. Its methods need the session's mutex.
type pastPushes struct{ s *session }

// isBehindOutbox reports whether a client is a listener whose next push is so old that it has left the outbox, and must
// come from the session's push history.
func (h pastPushes) isBehindOutbox(att *attachment) bool {
	return att.listens && att.sent < h.s.act.outbox.firstSeq()-1
}

// resumeAfter returns the seq after which a client's pushes continue, and whether the next push must be read from the
// local replica. Only listeners get pushes that all attached clients have acknowledged or that the outbox has dropped.
// Other clients skip those.
func (h pastPushes) resumeAfter(att *attachment) (seq uint64, isPast bool) {
	out := &h.s.act.outbox
	seq = min(att.sent, out.next-1)
	if !att.listens {
		seq = max(seq, out.firstSeq()-1)
	}
	return seq, seq+1 < out.firstSeqInMemory()
}

// read returns the pushes after the given seq from the local replica, up to a number of bytes. If there are none, the
// second result says whether they may still appear, because the replica is behind the activation.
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

// hideBeforeOutbox avoids a false gap for a client that reconnects. Such a client gets no pushes that have left the
// outbox. But as far as the newest of those were addressed to others, the client has missed nothing, so they are marked
// as skipped instead of lost.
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

// send sends a client the pushes that it lacks and that the activation no longer has in memory. It reports false if it
// has not finished, because it waits for an acknowledgement or for the replica. The caller must then send no newer
// pushes.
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

// sendAfterCatchUp starts a goroutine that waits, for catchUpTime at most, until the local replica has caught up with
// the activation, and then sends all clients their pushes.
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
