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

// sendPush sends a client its next push, or hides it. It reports false if too many frames are in flight. s.mu is held.
func (s *session) sendPush(att *attachment, p *wire.Push) bool {
	if to := p.GetRecipient(); to != "" && !att.authenticatedTab().Receives(to) {
		if p.GetSeq() != att.sent+1 && !s.sendHiddenRun(att) { // pushes between them are lost
			return false
		}
		att.hide(p.GetSeq(), 1)
		return true
	}
	if !s.sendHiddenRun(att) || !att.hasRoomFor(att.sent, p.GetSeq()) {
		return false
	}
	att.sent = p.GetSeq()
	_ = att.link.Send(s.act.pushFrame(p))
	return true
}

// sendHiddenRun sends the frame for a client's last hidden pushes, if it has yet to get that. It reports false if too many
// frames are in flight. s.mu is held.
func (s *session) sendHiddenRun(att *attachment) bool {
	h := &att.hidden
	run := h.unsent
	if run.count == 0 {
		return true
	}
	if !att.hasRoomFor(h.unsentAfter, run.first) {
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

// hasRoomFor reports whether the client may get a frame that begins with the push first. Its previous frame ended with the
// push previous.
func (att *attachment) hasRoomFor(previous, first uint64) bool {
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

// hide advances the client past count pushes from first on. They follow its unsent run, if it has one.
func (att *attachment) hide(first, count uint64) {
	h := &att.hidden
	if h.unsent.count == 0 {
		h.unsent.first, h.unsentAfter = first, att.sent
	}
	h.unsent.count += count
	att.sent = h.unsent.last()
}

// hiddenRun is a run of consecutive pushes that are private to others.
type hiddenRun struct{ first, count uint64 }

func (r hiddenRun) last() uint64 { return r.first + r.count - 1 }

// hiddenPushes holds the runs that one client has yet to acknowledge.
type hiddenPushes struct {
	// unsent ends with attachment.sent, unless it is empty. It grows while the client has no room for its frame.
	unsent      hiddenRun
	unsentAfter uint64      // the last push of the frame before unsent
	inFlight    []hiddenRun // those of more than one push, in order
	saved       uint64      // the pushes of inFlight beyond one for each frame
}

// acknowledge drops the runs that the client has reached with the push seq.
func (h *hiddenPushes) acknowledge(seq uint64) {
	for len(h.inFlight) > 0 && h.inFlight[0].first <= seq {
		h.inFlight, h.saved = h.inFlight[1:], h.saved-(h.inFlight[0].count-1)
	}
	if h.unsent.count > 0 && h.unsent.last() <= seq {
		h.unsent = hiddenRun{}
	}
}
