package worker

import "github.com/baton-cluster/baton/internal/wire"

// A session has one sequence of pushes. A client gets those that are for all, for its member or for its tab. The others are
// hidden from it: one frame stands for each run of them, so the client can tell them from lost pushes (P5), and
// acknowledges them. A client has at most wire.OutboxMax frames in flight.

// sendAllPushes sends each client its unsent pushes. s.mu is held.
func (s *session) sendAllPushes() {
	s.dismissExpelledClients() // they get no push of the Write that has expelled them
	for q := range s.clients() {
		if q.att.listens && s.act.offered == s.act.outbox.next {
			return // no new push, so skip the loop over possibly thousands of clients
		}
		s.sendPushes(q.att)
	}
	s.act.offered = s.act.outbox.next
}

// sendPushes sends an attachment's unsent pushes. A slow client gets no more
// until it has acknowledged the pushes in flight. By then the outbox may have
// dropped pushes, and the client notices the gap. s.mu is held.
func (s *session) sendPushes(att *attachment) {
	defer s.sendHiddenRun(att)
	if att.guest || !(pastPushes{s}).send(att) {
		return
	}
	for _, p := range s.act.outbox.inMemoryAfter(att.sent) {
		if !s.sendPush(att, p) {
			return
		}
	}
}

// sendPush sends a client its next push. A push that is addressed to somebody else is skipped, and the client later
// gets only its seq. sendPush reports false if the client must acknowledge earlier frames first. s.mu is held.
func (s *session) sendPush(att *attachment, p *wire.Push) bool {
	if to := p.GetRecipient(); to != "" && !att.authenticatedTab().Receives(to) {
		if p.GetSeq() != att.sent+1 && !s.sendHiddenRun(att) { // pushes between them are lost
			return false
		}
		att.hide(p.GetSeq(), 1)
		return true
	}
	if !s.sendHiddenRun(att) || !att.hasCapacityFor(att.sent, p.GetSeq()) {
		return false
	}
	att.sent = p.GetSeq()
	_ = att.link.Send(s.act.pushFrame(p))
	return true
}

// sendHiddenRun tells a client, in one frame, the seqs of the latest pushes that were skipped because they are
// addressed to others. The client can thus tell them from lost pushes. It reports false if there are such pushes, but
// the client must acknowledge earlier frames first. s.mu is held.
func (s *session) sendHiddenRun(att *attachment) bool {
	h := &att.hidden
	run := h.unsent
	if run.count == 0 {
		return true
	}
	if !att.hasCapacityFor(h.unsentAfter, run.first) {
		return false
	}
	h.unsent = (hiddenRun{})
	if run.count > 1 {
		h.inFlight, h.saved = append(h.inFlight, run), h.saved+run.count-1
	}
	_ = att.link.Send(
		&wire.ServerFrame{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: run.last(), Epoch: s.act.epoch, Hidden: run.count}}},
	)
	return true
}

// hasCapacityFor reports whether flow control allows another frame of pushes to the client. The arguments are the seq with
// which the last frame ended, and the seq with which the new frame begins. If the client has acknowledged everything,
// the pushes between the two are lost, and no longer count as in flight.
func (att *attachment) hasCapacityFor(previous, first uint64) bool {
	if att.pushAcked >= previous { // no frame is in flight
		att.pushAcked = first - 1
	}
	return first <= att.pushAcked+wire.OutboxMax+att.hidden.saved
}

// isWindowFull reports whether the client must acknowledge a frame before it gets another.
func (att *attachment) isWindowFull() bool {
	previous := att.sent
	if att.hidden.unsent.count > 0 {
		previous = att.hidden.unsentAfter
	}
	return previous >= att.pushAcked+wire.OutboxMax+att.hidden.saved
}

// hide skips a range of pushes that are addressed to others, given by its first seq and its length. The range must
// directly follow any skipped pushes of which the client has not been told yet.
func (att *attachment) hide(first, count uint64) {
	h := &att.hidden
	if h.unsent.count == 0 {
		h.unsent.first, h.unsentAfter = first, att.sent
	}
	h.unsent.count += count
	att.sent = h.unsent.last()
}

// hiddenRun is a range of consecutive pushes that one client does not get, because they are addressed to others.
type hiddenRun struct{ first, count uint64 }

func (r hiddenRun) last() uint64 { return r.first + r.count - 1 }

// hiddenPushes tracks the pushes that one client does not get, because they are addressed to others. The client gets
// one frame for each range of such pushes, and flow control counts that frame as one push.
type hiddenPushes struct {
	// unsent is the range of skipped pushes of which the client has not been told yet. Unless it is empty, it ends at
	// attachment.sent. It grows while flow control holds back its frame.
	unsent      hiddenRun
	unsentAfter uint64      // the seq with which the last frame before that range ended
	inFlight    []hiddenRun // the sent and unacknowledged ranges of more than one push, in order
	saved       uint64      // the sum of count-1 over inFlight, by which flow control widens its window
}

// acknowledge forgets the ranges of skipped pushes that the client's acknowledgement of the given seq covers.
func (h *hiddenPushes) acknowledge(seq uint64) {
	for len(h.inFlight) > 0 && h.inFlight[0].first <= seq {
		h.inFlight, h.saved = h.inFlight[1:], h.saved-(h.inFlight[0].count-1)
	}
	if h.unsent.count > 0 && h.unsent.last() <= seq {
		h.unsent = hiddenRun{}
	}
}
