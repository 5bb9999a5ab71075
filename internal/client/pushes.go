package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

func (m *sessionMachine) handlePush(now time.Duration, r *route, p *wire.PushFrame) {
	if !r.serving || p.GetEpoch() < m.epoch || p.GetSeq() <= m.received {
		return
	}
	m.noteActivity(now)
	seq, from := p.GetSeq(), m.expectedPush()
	if from == 0 || from > seq {
		from = seq
	}
	m.reportGap(from, seq, p.GetEpoch())
	m.received = seq
	m.act(action{kind: actPush, push: Push{Seq: seq, Epoch: p.GetEpoch(), Payload: p.GetPayload(), Missed: seq - from}})
}

// expectedPush returns the seq of the next push that this client must receive,
// or 0 if it is not known. Pushes from before the client attached may or may
// not arrive, but no later push may be missing.
func (m *sessionMachine) expectedPush() uint64 {
	if m.received == 0 {
		return m.pushNext
	}
	return m.received + 1
}

// reportGapOnAttach reports a gap as soon as the client has attached again,
// because the next push may be a long time away.
func (m *sessionMachine) reportGapOnAttach(a *wire.Attached) {
	if from := m.expectedPush(); from > 0 && a.GetPushFirst() > from {
		m.reportGap(from, a.GetPushFirst(), a.GetEpoch())
	}
}

// reportGap reports to the application that the pushes in [from, next) are
// lost, except for any already reported.
func (m *sessionMachine) reportGap(from, next, epoch uint64) {
	if from = max(from, m.gapTo+1); from < next {
		m.gapTo = next - 1
		m.act(action{kind: actGap, gap: Gap{From: from, To: next - 1, Epoch: epoch}})
	}
}
