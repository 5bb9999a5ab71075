package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// pushAckDelay lets one acknowledgement stand for many pushes.
	pushAckDelay = 50 * time.Millisecond
	// Listeners may be thousands, and their acknowledgements only show that they keep up. So
	// they send one for listenerAcksAt pushes, or after listenerAckDelay.
	listenerAcksAt   = wire.OutboxMax / 4
	listenerAckDelay = 5 * time.Second
)

// pushTracker follows the pushes of a session: it drops duplicates, reports
// gaps, and schedules acknowledgements.
type pushTracker struct {
	out      *actionQueue
	listener bool

	first     uint64        // from the first Attached: the first push that this client must get
	received  uint64        // highest push received
	lastOwn   uint64        // highest of them that is not hidden
	missed    uint64        // pushes that are lost since lastOwn
	gapTo     uint64        // the last push reported to the application as missed
	delivered uint64        // highest push delivered to the application
	acked     uint64        // highest push acknowledged to the owner
	ackAt     time.Duration // when to send the next acknowledgement; 0: none is needed
}

// receive passes a new push to the application, after any gap before it. Pushes that are private to others only advance
// the position.
func (t *pushTracker) receive(now time.Duration, p *wire.PushFrame) {
	seq, from := p.GetSeq(), t.expected()
	first := seq + 1 - min(max(p.GetHidden(), 1), seq)
	if from == 0 || from > first {
		from = first
	}
	t.reportGap(from, first, p.GetEpoch())
	t.received, t.missed = seq, t.missed+first-from
	if p.GetHidden() == 0 {
		t.out.add(action{kind: actPush, push: Push{Seq: seq, Epoch: p.GetEpoch(), Payload: p.GetPayload(), Missed: t.missed}})
		t.lastOwn, t.missed = seq, 0
	} else if t.delivered >= t.lastOwn {
		t.markDelivered(now, seq)
	}
}

// expected returns the seq of the next push that this client must receive,
// or 0 if it is not known. Pushes from before the client attached may or may
// not arrive, but no later push may be missing.
func (t *pushTracker) expected() uint64 {
	if t.received == 0 {
		return t.first
	}
	return t.received + 1
}

// resumeAfter returns the seq after which the next attachment's pushes begin. A
// listener that has not delivered a push yet must not get the session's whole history.
func (t *pushTracker) resumeAfter() uint64 {
	if t.listener && t.delivered == 0 && t.first > 0 {
		return min(t.expected(), t.first) - 1
	}
	return t.delivered
}

// reportGapOnAttach reports a gap as soon as the client has attached again,
// because the next push may be a long time away.
func (t *pushTracker) reportGapOnAttach(a *wire.Attached) {
	if from := t.expected(); from > 0 && a.GetPushFirst() > from {
		t.reportGap(from, a.GetPushFirst(), a.GetEpoch())
	}
}

// reportGap reports to the application that the pushes in [from, next) are
// lost, except for any already reported.
func (t *pushTracker) reportGap(from, next, epoch uint64) {
	if from = max(from, t.gapTo+1); from < next {
		t.gapTo = next - 1
		t.out.add(action{kind: actGap, gap: Gap{From: from, To: next - 1, Epoch: epoch}})
	}
}

// markDelivered records that the application has received the push seq, and
// schedules the acknowledgement.
func (t *pushTracker) markDelivered(now time.Duration, seq uint64) {
	if t.delivered = max(t.delivered, seq); t.delivered >= t.lastOwn {
		t.delivered = max(t.delivered, t.received) // only hidden pushes follow
	}
	if t.delivered <= t.acked {
		return
	}
	at := now + pushAckDelay
	if t.listener && t.delivered-t.acked < listenerAcksAt {
		at = now + listenerAckDelay
	}
	if t.ackAt == 0 || at < t.ackAt {
		t.ackAt = at
		t.out.wakeAt(at)
	}
}

// repeatAck acknowledges the delivered pushes again after a change of
// stream or attachment, because earlier acknowledgements may not have reached
// the log. If they have, the owner proposes nothing.
func (t *pushTracker) repeatAck(now time.Duration) {
	t.acked = 0
	t.markDelivered(now, t.delivered)
}
