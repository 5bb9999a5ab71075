package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// Limits of one session's client side.
const (
	// WritesInFlightMax is half the server's reply cache, so that the replies of
	// all of them fit it while the acknowledgement of the older half travels.
	WritesInFlightMax = wire.RepliesMax / 2
	// ReadsInFlightMax bounds a session's unanswered queries, which the owner may have to queue.
	ReadsInFlightMax = 512
	// callsWaitingMax bounds the calls that are queued behind these two limits.
	callsWaitingMax = 1 << 16
	// refusalsMax is the number of refusals for lack of space after which the
	// caller gets the error.
	refusalsMax = 4
	// mismatchesMax is how often the oldest write may be refused as out of order
	// before the session ends: no later write could be accepted.
	mismatchesMax = 64
	// requestOverheadBytes is the space that a request's frame needs beside
	// method and payload.
	requestOverheadBytes = 512
	// bootAge is the maximum age of a boot clock reading that is used as an
	// attempt's send time: short compared with a lease, long compared with the
	// time between two queries.
	bootAge = 5 * time.Millisecond
	// retryMin and retryMax bound the wait before a refused request is retried.
	retryMin = 10 * time.Millisecond
	retryMax = 500 * time.Millisecond
)

// call is one request in the request table. Invariant: a write that was sent
// stays in the table until its outcome is committed, because later writes name
// it as their predecessor. Its caller may be long gone (released), as after a
// deadline.
type call struct {
	seq, prev   uint64
	readOnly    bool
	confirmed   bool // a query that must not be answered under a lease
	method      string
	payload     []byte
	traceparent string
	deadline    time.Duration // on the session's clock, 0: none
	submitted   time.Duration // on the same clock

	attempt    uint32        // 0 again if the only attempt was shed
	route      int           // route of the latest attempt; 0: to be sent
	sentAt     time.Duration // time of the latest attempt
	bootAt     time.Duration // for a query: at most sentAt, on the boot clock
	retryAt    time.Duration // when to retry after a refusal; 0: not refused
	refusals   int
	mismatches int
	lastErr    error
	overload   *wire.Error // set once an overload has delayed the call
	refusal    error       // for the caller, once the cancel has been committed; see refuse
	cancel     bool        // abandoned: a CancelReq is sent instead
	released   bool        // the caller has its answer
	settled    bool        // out of the table

	reply Reply
	err   error
	done  chan struct{} // closed by the runner at release
}

// requestTable is the table of a client instance's unanswered requests. See
// sessionMachine for the rules of routing.
type requestTable struct {
	nextSeq       uint64  // last seq given out
	lastWrite     uint64  // last write-class seq given out
	order         []*call // ascending seq; settled ones are trimmed at the head
	bySeq         map[uint64]*call
	writes        int // in the table
	reads         int
	backingOff    int       // writes with retryAt set: later writes wait behind them
	dirty         bool      // order holds calls that must be sent
	entered       []*call   // new in order since the last flush
	waitWrite     callQueue // for a place in the table
	waitRead      callQueue
	lateResponses int           // leased responses that arrived too late
	confirmUntil  time.Duration // if not 0, queries before that time are confirmed; see farRTT
}

// all returns a copy of the queued calls and of the calls in the table.
func (t *requestTable) all() []*call {
	return slices.Concat(t.waitWrite.late, t.waitWrite.calls, t.waitRead.late, t.waitRead.calls, t.order)
}

func (t *requestTable) queueOf(p *call) *callQueue {
	if p.readOnly {
		return &t.waitRead
	}
	return &t.waitWrite
}

// hasWaitingCaller reports whether any caller still waits for its result.
func (t *requestTable) hasWaitingCaller() bool {
	return t.waitWrite.len()+t.waitRead.len() > 0 || slices.ContainsFunc(t.order, func(p *call) bool { return !p.released })
}

// oldestSentAt returns when the oldest request that awaits a response on a
// route was sent. ok is false if there is none.
func (t *requestTable) oldestSentAt(route int) (at time.Duration, ok bool) {
	for _, p := range t.order {
		if !p.settled && !p.readOnly && p.overload != nil && p.retryAt > 0 {
			break // the owner holds the later requests until p is sent again
		}
		if !p.settled && p.route == route && p.retryAt == 0 && (!ok || p.sentAt < at) {
			at, ok = p.sentAt, true
		}
	}
	return at, ok
}

// submit queues a new call.
func (m *sessionMachine) submit(now time.Duration, p *call) {
	switch {
	case m.ended != nil:
		m.out.release(p, Reply{}, m.ended)
		return
	case m.calls.waitWrite.len()+m.calls.waitRead.len() >= callsWaitingMax:
		m.out.release(
			p,
			Reply{},
			wire.Errorf(wire.Code_TOO_MANY, "%d calls of this session wait already; wait for some of them", callsWaitingMax),
		)
		return
	}
	if why := m.checkRequest(p.method, p.payload); why != nil {
		m.out.release(p, Reply{}, why)
		return
	}
	p.submitted = now
	m.out.wakeAt(p.deadline)
	m.calls.queueOf(p).add(now, p)
	m.expediteLookup(now)
	m.admitCalls(now)
}

// admitCalls moves queued calls into the table while it has space, and sends
// them.
func (m *sessionMachine) admitCalls(now time.Duration) {
	for {
		p := m.calls.waitWrite.take(now, m.calls.writes, WritesInFlightMax, &m.out)
		if p == nil {
			break
		}
		p.prev = m.calls.lastWrite
		m.calls.writes++
		m.calls.enter(p)
		m.calls.lastWrite = p.seq
	}
	for {
		p := m.calls.waitRead.take(now, m.calls.reads, ReadsInFlightMax, &m.out)
		if p == nil {
			break
		}
		m.calls.reads++
		m.calls.enter(p)
	}
	m.flush(now)
}

// enter numbers p and puts it into the table. A lone new call on a healthy
// route is the common case; flush then has only that call to check.
func (t *requestTable) enter(p *call) {
	t.nextSeq++
	p.seq = t.nextSeq
	t.order = append(t.order, p)
	t.bySeq[p.seq] = p
	t.entered = append(t.entered, p)
}

// flush sends the unsent calls in seq order; on a new route that is all
// unanswered calls. A write behind a refused write waits for that write's
// retry, because it would be refused too.
func (m *sessionMachine) flush(now time.Duration) {
	entered := m.calls.entered
	m.calls.entered = m.calls.entered[:0]
	r := m.requestRoute()
	if r == nil {
		m.calls.dirty = m.calls.dirty || len(entered) > 0
		return
	}
	if !m.calls.dirty {
		for _, p := range entered {
			if p.readOnly || m.calls.backingOff == 0 {
				m.send(now, r, p)
			} else {
				m.calls.dirty = true
			}
		}
		return
	}
	m.calls.dirty = false
	behind := false
	for _, p := range m.calls.order {
		switch {
		case p.settled || p.route == r.id && p.retryAt == 0:
		case p.retryAt > 0:
			behind = behind || !p.readOnly
		case behind && !p.readOnly:
			m.calls.dirty = true
		default:
			m.send(now, r, p)
		}
	}
}

// send sends one attempt of p on r.
func (m *sessionMachine) send(now time.Duration, r *route, p *call) {
	p.attempt++
	p.route = r.id
	p.sentAt = now
	p.confirmed = p.confirmed || p.readOnly && m.calls.confirmUntil != 0 && now < m.calls.confirmUntil
	if p.readOnly && !p.confirmed {
		p.bootAt = m.boot.before(now)
	}
	if p.cancel {
		m.out.send(r, &wire.ClientFrame{Kind: &wire.ClientFrame_Cancel{
			Cancel: &wire.CancelReq{Seq: p.seq, Prev: p.prev, Ack: m.calls.ack()}}})
	} else {
		f := new(requestFrame)
		req := &f.req
		req.Seq, req.Attempt, req.Prev, req.Ack, req.ReadOnly = p.seq, p.attempt, p.prev, m.calls.ack(), p.readOnly
		req.Method, req.Payload, req.PushAck, req.Confirmed = p.method, p.payload, m.pushes.delivered, p.confirmed
		req.Traceparent = p.traceparent
		if !r.hadRequest {
			r.hadRequest, req.WaitedUs = true, uint64(max(now-p.submitted, 0).Microseconds())
		}
		if p.deadline > 0 {
			req.TimeoutUs = uint64(max(1, (p.deadline - now).Microseconds()))
		}
		if !p.readOnly { // only a write commits the push acknowledgement
			m.pushes.acked, m.pushes.ackAt = m.pushes.delivered, 0
		}
		f.kind.Request, f.frame.Kind = req, &f.kind
		m.out.send(r, &f.frame)
	}
	m.out.wakeAt(now + m.cfg.responseTimeout<<m.timeouts/probePart) // for tickOwner
	m.expectPacket(now)
}

// ack is the lowest seq without an answer.
func (t *requestTable) ack() uint64 {
	if len(t.order) > 0 {
		return t.order[0].seq
	}
	return t.nextSeq + 1
}

// markUnsent makes the next flush send p.
func (t *requestTable) markUnsent(p *call) {
	if p.retryAt > 0 {
		p.retryAt = 0
		if !p.readOnly {
			t.backingOff--
		}
	}
	p.route = 0
	t.dirty = true
}

// retryMismatched retries at once the writes that were refused as out of order,
// now that p is settled.
func (t *requestTable) retryMismatched(p *call) {
	if p.readOnly || t.backingOff == 0 {
		return
	}
	for _, q := range t.order {
		if !q.settled && !q.readOnly && q.retryAt > 0 && wire.CodeOf(q.lastErr) == wire.Code_SEQ_MISMATCH {
			t.markUnsent(q)
		}
	}
}

// resend makes the next flush send all unanswered calls.
func (t *requestTable) resend() {
	for _, p := range t.order {
		if !p.settled {
			t.markUnsent(p)
		}
	}
	t.dirty = true
}

// isNamed reports whether an owner may have a write that names p as its predecessor.
func (t *requestTable) isNamed(p *call) bool {
	return slices.ContainsFunc(t.order, func(q *call) bool { return q.prev == p.seq && q.attempt > 0 })
}

// unlink removes a write from the chain of writes. No copy of it may be on its way, or at an owner.
func (t *requestTable) unlink(p *call) {
	t.resolve(p)
	if t.lastWrite == p.seq {
		t.lastWrite = p.prev
	}
	for _, q := range t.order {
		if !q.readOnly && q.prev == p.seq {
			q.prev = p.prev
		}
	}
}

// resolve takes p out of the table.
func (t *requestTable) resolve(p *call) {
	if p.settled {
		return
	}
	p.settled = true
	delete(t.bySeq, p.seq)
	if p.readOnly {
		t.reads--
	} else {
		t.writes--
		if p.retryAt > 0 {
			t.backingOff--
		}
	}
	p.payload = nil
	for len(t.order) > 0 && t.order[0].settled {
		popCall(&t.order)
	}
	if len(t.order) > 2*(t.writes+t.reads)+64 { // one old call must not retain all later calls
		t.order = slices.DeleteFunc(t.order, func(q *call) bool { return q.settled })
	}
}

// tickCalls retries and expires calls.
func (m *sessionMachine) tickCalls(now time.Duration) {
	for _, p := range m.calls.all() {
		if !p.settled && !p.released && m.out.reached(now, p.deadline) {
			m.abandon(now, p, expiredErr(p, context.DeadlineExceeded))
		}
		if !p.settled && m.out.reached(now, p.retryAt) {
			m.calls.markUnsent(p)
		}
	}
	m.admitCalls(now)
}

// expiredErr returns the error of a call whose time is up, with cause: OVERLOADED if an overload has kept it from running,
// NO_APP if its last attempt has found no app, and otherwise DEADLINE_EXCEEDED.
func expiredErr(p *call, cause error) error {
	if p.overload != nil && p.attempt == 0 {
		err := p.overload.WithCause(cause)
		err.Message = "the call has waited in an overload, and has had no effect: retry, or allow it more time"
		return err
	}
	if wire.CodeOf(p.lastErr) == wire.Code_NO_APP && p.retryAt > 0 {
		return wire.AsError(p.lastErr).WithCause(cause)
	}
	msg := "no response arrived in time"
	switch {
	case p.attempt == 0:
		msg = "the request was never sent: no node that serves the session was reached in time"
	case !p.readOnly:
		msg = fmt.Sprintf("no response arrived in time, after %d attempts; whether the write took effect is not known", p.attempt)
	}
	if p.lastErr != nil {
		msg += "; the last refusal was: " + p.lastErr.Error()
	}
	return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "%s", msg).WithCause(cause)
}

// popCall removes and returns the first call of a list. An emptied list keeps its
// memory: most lists hold one call at a time.
func popCall(list *[]*call) *call {
	l := *list
	p := l[0]
	l[0] = nil
	*list = l[1:]
	if len(l) == 1 {
		*list = l[:0]
	}
	return p
}

// removeCall removes p from a list.
func removeCall(list *[]*call, p *call) {
	for i, q := range *list {
		if q == p {
			*list = append((*list)[:i], (*list)[i+1:]...)
			return
		}
	}
}

// requestFrame holds a frame and its request in one allocation.
type requestFrame struct {
	req   wire.Request
	kind  wire.ClientFrame_Request
	frame wire.ClientFrame
}

// checkRequest returns why a call or query cannot be sent, or nil.
func (m *sessionMachine) checkRequest(method string, payload []byte) *wire.Error {
	if why := rpcnet.CheckMethod(method); why != nil {
		return why
	}
	if len(payload)+len(method)+requestOverheadBytes > m.frameLimit {
		return wire.Errorf(
			wire.Code_FRAME_TOO_LARGE,
			"a payload of %d bytes does not fit a frame of at most %d; send less at a time",
			len(payload),
			m.frameLimit,
		)
	}
	return nil
}
