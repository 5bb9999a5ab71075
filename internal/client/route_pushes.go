package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

func (c *core) gotPush(now time.Duration, r *route, p *wire.PushFrame) {
	if !r.serving || p.GetEpoch() < c.epoch || p.GetSeq() <= c.received {
		return
	}
	c.noteActivity(now)
	seq, from := p.GetSeq(), c.expectedPush()
	if from == 0 || from > seq {
		from = seq
	}
	c.reportGap(from, seq, p.GetEpoch())
	c.received = seq
	c.act(action{kind: actPush, push: Push{Seq: seq, Epoch: p.GetEpoch(), Payload: p.GetPayload(), Missed: seq - from}})
}

// expectedPush returns the seq of the next push that this client must receive,
// or 0 if it is not known. Pushes from before the client attached may or may
// not arrive, but no later push may be missing.
func (c *core) expectedPush() uint64 {
	if c.received == 0 {
		return c.pushNext
	}
	return c.received + 1
}

// reportGapOnAttach reports a gap as soon as the client has attached again,
// because the next push may be a long time away.
func (c *core) reportGapOnAttach(a *wire.Attached) {
	if from := c.expectedPush(); from > 0 && a.GetPushFirst() > from {
		c.reportGap(from, a.GetPushFirst(), a.GetEpoch())
	}
}

// reportGap reports to the application that the pushes in [from, next) are
// lost, except for any already reported.
func (c *core) reportGap(from, next, epoch uint64) {
	if from = max(from, c.gapTo+1); from < next {
		c.gapTo = next - 1
		c.act(action{kind: actGap, gap: Gap{From: from, To: next - 1, Epoch: epoch}})
	}
}
