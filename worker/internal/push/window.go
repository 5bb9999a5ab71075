package push

import "github.com/baton-cluster/baton/internal/wire"

// window is the flow control of one client, which has at most wire.OutboxMax frames in flight. A run of hidden pushes
// counts as one frame.
type window struct {
	conn  Conn
	sent  uint64 // seq of the last push that was sent or hidden
	acked uint64 // seq of the highest push that the client has acknowledged, or will never get
	// unsent is the run of which the client has not been told yet. Unless it is empty, it ends at sent. It grows while
	// the window is full.
	unsent      hiddenRun
	unsentAfter uint64      // the seq with which the last frame before that run ended
	inFlight    []hiddenRun // the sent and unacknowledged runs of more than one push, in order
	saved       uint64      // the sum of count-1 over inFlight, by which the window is wider
}

// hiddenRun is a range of consecutive pushes that one client does not get, because they are addressed to others.
type hiddenRun struct{ first, count uint64 }

func (r hiddenRun) last() uint64 { return r.first + r.count - 1 }

// send sends the client its next push, or hides a push that is addressed to somebody else. It reports false if the
// client must acknowledge earlier frames first.
func (w *window) send(o *Outbox, p *wire.Push) bool {
	if to := p.GetRecipient(); to != "" && !w.conn.Receives(to) {
		if p.GetSeq() != w.sent+1 && !w.sendHiddenRun(o) { // pushes between them are lost
			return false
		}
		w.hide(p.GetSeq(), 1)
		return true
	}
	if !w.sendHiddenRun(o) || !w.hasCapacityFor(w.sent, p.GetSeq()) {
		return false
	}
	w.sent = p.GetSeq()
	_ = w.conn.Send(o.frame(p))
	return true
}

// hide skips a range of pushes, which must directly follow the unsent run if there is one.
func (w *window) hide(first, count uint64) {
	if w.unsent.count == 0 {
		w.unsent.first, w.unsentAfter = first, w.sent
	}
	w.unsent.count += count
	w.sent = w.unsent.last()
}

// sendHiddenRun sends the frame for the unsent run. It reports false if there is such a run, but the client must
// acknowledge earlier frames first.
func (w *window) sendHiddenRun(o *Outbox) bool {
	run := w.unsent
	if run.count == 0 {
		return true
	}
	if !w.hasCapacityFor(w.unsentAfter, run.first) {
		return false
	}
	w.unsent = hiddenRun{}
	if run.count > 1 {
		w.inFlight, w.saved = append(w.inFlight, run), w.saved+run.count-1
	}
	_ = w.conn.Send(
		&wire.ServerFrame{Kind: &wire.ServerFrame_Push{Push: &wire.PushFrame{Seq: run.last(), Epoch: o.epoch, Hidden: run.count}}},
	)
	return true
}

// hasCapacityFor reports whether the window allows another frame. The arguments are the seq with which the last frame
// ended, and the seq with which the new frame begins. If the client has acknowledged everything, the pushes between the
// two are lost, and no longer count as in flight.
func (w *window) hasCapacityFor(previous, first uint64) bool {
	if w.acked >= previous { // no frame is in flight
		w.acked = first - 1
	}
	return first <= w.acked+wire.OutboxMax+w.saved
}

// isFull reports whether the client must acknowledge a frame before it gets another.
func (w *window) isFull() bool {
	previous := w.sent
	if w.unsent.count > 0 {
		previous = w.unsentAfter
	}
	return previous >= w.acked+wire.OutboxMax+w.saved
}

// acknowledge frees the window of the frames up to seq.
func (w *window) acknowledge(seq uint64) {
	w.acked = max(w.acked, seq)
	for len(w.inFlight) > 0 && w.inFlight[0].first <= seq {
		w.inFlight, w.saved = w.inFlight[1:], w.saved-(w.inFlight[0].count-1)
	}
	if w.unsent.count > 0 && w.unsent.last() <= seq {
		w.unsent = hiddenRun{}
	}
}
