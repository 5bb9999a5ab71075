package push

import "github.com/baton-cluster/baton/internal/wire"

// Conn is one attachment of a client.
type Conn interface {
	// Send queues a frame for the client, and does not block.
	Send(*wire.ServerFrame) error
	// Receives reports whether the client gets the pushes for a recipient.
	Receives(recipient string) bool
}

// History has the pushes that an Outbox lacks in memory.
type History interface {
	// After returns the pushes after a seq, up to a number of bytes. If there are none, lags says whether they may
	// still appear.
	After(seq uint64, maxBytes int) (pushes []*wire.Push, lags bool)
}

const (
	// historyBatchBytes bounds one read of the History to as many pushes as a client may have unacknowledged.
	historyBatchBytes = wire.OutboxMax * wire.PastPushOverheadBytes
	// backlogMax is the number of pushes that a client may leave unacknowledged before it holds back a task's output.
	backlogMax = wire.OutboxMax / 2
)

// Cursor is one client's place in a session's pushes. Call Start once, and then Deliver after each commit and each
// acknowledgement.
type Cursor struct {
	window
	listens bool // the client also gets pushes that have left the outbox
	guest   bool // the client gets no pushes on this stream
	fresh   bool // the client has never been attached
	// awaitsAck is set while a listener gets nothing from the History, because it has yet to say which pushes it has.
	awaitsAck bool
	lagging   bool // the client has failed to catch up with a task's output; see HoldsBackOutput
}

// NewCursor returns the cursor of a client that has sent the given request.
func NewCursor(conn Conn, req *wire.AttachReq) Cursor {
	return Cursor{
		window:  window{conn: conn, sent: req.GetPushAck(), acked: req.GetPushAck()},
		listens: req.GetListen(), guest: req.GetGuest(), fresh: req.GetFresh(),
	}
}

// Sent returns the seq of the last push that was sent to the client, or hidden from it.
func (c *Cursor) Sent() uint64 { return c.sent }

// Start places the cursor of a client that attaches, and returns the seq with which its first frame will begin.
func (c *Cursor) Start(o *Outbox, h History) (first uint64) {
	switch {
	case c.listens && c.sent > o.Last(): // it asks for the next push
		c.sent, c.acked = o.Last(), o.Last()
	case c.listens && c.sent == 0 && c.fresh: // a new listener gets the outbox, but not the history
		c.sent, c.acked = o.First()-1, o.First()-1
	case !c.listens && !c.guest && !c.fresh:
		c.hideBeforeOutbox(o, h)
	}
	if c.unsent.count > 0 {
		return c.unsent.first
	}
	seq, isPast := c.resumeAfter(o)
	if !isPast {
		return seq + 1
	}
	switch pushes, lags := h.After(seq, 1); {
	case lags:
		return seq + 1
	case len(pushes) > 0:
		return min(o.firstInMemory(), pushes[0].GetSeq())
	}
	return o.firstInMemory()
}

// hideBeforeOutbox avoids a false gap for a member that reconnects. A member gets no pushes that have left the outbox.
// But as far as the newest of those were addressed to others, it has missed nothing, so they are hidden instead of lost.
func (c *Cursor) hideBeforeOutbox(o *Outbox, h History) {
	end := o.First()
	first := end
	for ; first-1 > c.sent; first-- {
		pushes, _ := h.After(first-2, 1)
		if len(pushes) == 0 || pushes[0].GetSeq() != first-1 || c.conn.Receives(pushes[0].GetRecipient()) {
			break
		}
	}
	if first < end {
		c.hide(first, end-first)
	}
}

// PauseIfBehind stops delivery until the next Acknowledge, if a listener's next push has left the outbox. It reports
// whether it has done so.
func (c *Cursor) PauseIfBehind(o *Outbox) bool {
	c.awaitsAck = c.listens && c.sent < o.First()-1
	return c.awaitsAck
}

// Deliver sends the client its unsent pushes. A slow client gets no more until it has acknowledged those in flight. By
// then the outbox may have dropped pushes, and the client notices the gap. If the History lags, the caller must call
// Deliver again when it has caught up.
func (c *Cursor) Deliver(o *Outbox, h History) (lags bool) {
	if c.guest {
		return false
	}
	defer c.sendHiddenRun(o)
	for seq, isPast := c.resumeAfter(o); isPast; seq, isPast = c.resumeAfter(o) {
		if c.awaitsAck || c.isFull() {
			return false
		}
		pushes, lags := h.After(seq, historyBatchBytes)
		if lags {
			return true
		}
		if len(pushes) == 0 || pushes[0].GetSeq() >= o.firstInMemory() {
			break
		}
		for _, p := range pushes {
			if p.GetSeq() < o.firstInMemory() && !c.send(o, p) {
				return false
			}
		}
	}
	for _, p := range o.inMemoryAfter(c.sent) {
		if !c.send(o, p) {
			break
		}
	}
	return false
}

// resumeAfter returns the seq after which the client's pushes continue, and whether the next push must be read from the
// History. Only listeners get pushes that have left the outbox.
func (c *Cursor) resumeAfter(o *Outbox) (seq uint64, isPast bool) {
	seq = min(c.sent, o.Last())
	if !c.listens {
		seq = max(seq, o.First()-1)
	}
	return seq, seq+1 < o.firstInMemory()
}

// Acknowledge records that the client has the pushes up to seq.
func (c *Cursor) Acknowledge(o *Outbox, seq uint64) {
	c.acknowledge(seq)
	if c.listens { // duplicates from the history would fill the window, and never be acknowledged
		c.sent, c.awaitsAck = max(c.sent, min(seq, o.Last())), false
	}
}

// HoldsBackOutput reports whether a task's output should wait, because the client is far behind. After a call with
// giveUp it reports false until the client has caught up.
func (c *Cursor) HoldsBackOutput(o *Outbox, giveUp bool) bool {
	isBehind := o.Last()-min(c.acked, o.Last()) > backlogMax && c.sent != c.acked
	c.lagging = isBehind && (c.lagging || giveUp)
	return isBehind && !c.lagging
}
