package client

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// DESIGN.md has the reasons for the rules in this file.

const (
	// shedPauseMax bounds the pause after a refusal, and so the time until a session notices the end of an overload.
	shedPauseMax = time.Second
	// slowStartTime is how long after that pause the calls in flight stay limited.
	slowStartTime = 2 * time.Second
	// answerTime is the time that an overloaded owner may need for a call that it admits.
	answerTime = time.Second
)

// callQueue holds a session's writes, or its queries, until they get a seq.
type callQueue struct {
	calls []*call
	late  []*call // will not be sent, and wait for their deadlines

	overload    *wire.Error // the owner's last refusal in an overload
	pauses      int         // since a call was last answered
	pausedUntil time.Duration
	slowUntil   time.Duration
	window      int // bounds the calls in flight from pausedUntil to slowUntil
}

func (q *callQueue) len() int { return len(q.calls) + len(q.late) }

func (q *callQueue) add(now time.Duration, p *call) {
	if now < q.slowUntil {
		p.overload = q.overload
	}
	q.calls = append(q.calls, p)
}

func (q *callQueue) remove(p *call) {
	removeCall(&q.late, p)
	removeCall(&q.calls, p)
}

// take removes and returns the next call, or nil if none may be sent now.
func (q *callQueue) take(now time.Duration, inFlight, inFlightMax int, out *actionQueue) *call {
	for len(q.calls) > 0 && inFlight < inFlightMax {
		if now < q.pausedUntil {
			out.wakeAt(q.pausedUntil)
			return nil
		}
		if now < q.slowUntil && inFlight >= q.window {
			out.wakeAt(q.slowUntil)
			return nil
		}
		p := popCall(&q.calls)
		if !p.isLate(now) {
			return p
		}
		q.late = append(q.late, p)
	}
	return nil
}

// isLate reports whether an overload has left p too little time to be answered.
func (p *call) isLate(now time.Duration) bool {
	return p.overload != nil && p.deadline != 0 && p.deadline-now < min(answerTime, (p.deadline-p.submitted)/5*4)
}

// pause stops the queue after a refusal, unless it is stopped already.
func (q *callQueue) pause(now time.Duration, refusal *wire.Error, cfg *machineConfig) {
	if now < q.pausedUntil {
		return
	}
	q.overload = refusal
	q.pauses++
	q.pausedUntil = now + cfg.backoff(q.pauses, 2*refusal.RetryAfter, shedPauseMax) // the jitter takes up to half
	q.slowUntil = q.pausedUntil + slowStartTime
	q.window = 1
	for _, p := range q.calls {
		p.overload = refusal
	}
}

// recordAnswer allows one more call in flight. An answer during a pause is for a call from before it, and does not count.
func (q *callQueue) recordAnswer(now time.Duration) {
	if now >= q.pausedUntil {
		q.pauses = 0
		q.window++
	}
}

// handleShed handles the refusal of an attempt by an owner that is overloaded. The call returns to its queue. A write keeps
// its seq instead while the owner may have another copy of it, or a later write that names it.
func (m *sessionMachine) handleShed(now time.Duration, p *call, refusal *wire.Error) {
	t := &m.calls
	q := t.queueOf(p)
	q.pause(now, refusal, &m.cfg)
	if p.readOnly {
		t.requeue(p)
		return
	}
	if p.cancel {
		return
	}
	if p.attempt == 1 {
		p.attempt = 0
	}
	p.overload, p.lastErr = refusal, refusal
	m.retryAt(p, q.pausedUntil)
	for last := t.bySeq[t.lastWrite]; last != nil && last.attempt == 0 && !last.cancel; last = t.bySeq[t.lastWrite] {
		t.requeue(last)
	}
}

// requeue takes p's seq back, and makes p the first of its queue. No copy of a write may be on its way, or at an owner.
func (t *requestTable) requeue(p *call) {
	q, payload := t.queueOf(p), p.payload
	t.unlink(p)
	removeCall(&t.order, p)
	p.seq, p.attempt, p.route, p.retryAt = 0, 0, 0, 0
	p.payload, p.settled, p.overload = payload, false, q.overload
	q.calls = slices.Insert(q.calls, 0, p)
}
