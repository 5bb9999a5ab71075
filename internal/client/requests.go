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
	// ReadsInFlightMax bounds the owner's parked work for one client.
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
	// pushAckDelay lets one acknowledgement stand for many pushes.
	pushAckDelay = 50 * time.Millisecond
	// Listeners may be thousands, and their acknowledgements only show that they keep up. So
	// they send one for listenerAcksAt pushes, or after listenerAckDelay.
	listenerAcksAt   = wire.OutboxMax / 4
	listenerAckDelay = 5 * time.Second
	// retryMin and retryMax bound the wait before a refused request is retried.
	retryMin = 10 * time.Millisecond
	retryMax = 500 * time.Millisecond
)

// call is one request in the request table. Invariant: a write that was sent
// stays in the table until its outcome is committed, because later writes name
// it as their predecessor. Its caller may be long gone (released), as after a
// deadline.
type call struct {
	seq, prev uint64
	readOnly  bool
	confirmed bool // a query that must not be answered under a lease
	method    string
	payload   []byte
	deadline  time.Duration // on the session's clock, 0: none

	attempt    uint32
	route      int           // route of the latest attempt; 0: to be sent
	sentAt     time.Duration // time of the latest attempt
	bootAt     time.Duration // for a query: at most sentAt, on the boot clock
	retryAt    time.Duration // when to retry after a refusal; 0: not refused
	refusals   int
	mismatches int
	lastErr    error
	cancel     bool // abandoned: a CancelReq is sent instead
	released   bool // the caller has its answer
	settled    bool // out of the table

	reply Reply
	err   error
	done  chan struct{} // closed by the runner at release
}

// actionKind is the kind of an action, which the runner carries out for the
// machine.
type actionKind uint8

const (
	actDial         actionKind = iota + 1 // open a stream to addr for route, send frame
	actSend                               // send frame on route
	actCountPackets                       // see machineConfig.gotPackets
	actDrop                               // finish route's stream and forget it
	actRelease                            // wake call's caller
	actPush                               // hand push to the application
	actGap                                // report gap to the application
	actMove                               // notify the application of a move
	actAttempt                            // report attempt
	actHello                              // send addr a background Hello; see book
	actRenew                              // fetch new credentials for sessionMachine.setCredentials
	actReady                              // the session is attached for the first time
	actEnd                                // the session has ended; sessionMachine.ended is the reason
)

type action struct {
	kind    actionKind
	route   int
	addr    string
	storm   time.Duration // actDial: the reconnect window of a storm
	silent  bool          // actDrop: no response arrived, do not reuse the connection
	frame   *wire.ClientFrame
	call    *call
	push    Push
	gap     Gap
	move    Move
	attempt Attempt
}

// requestTable is the table of a client instance's unanswered requests. It is part
// of sessionMachine; see there for the rules of routing.
type requestTable struct {
	nextSeq       uint64  // last seq given out
	lastWrite     uint64  // last write-class seq given out
	order         []*call // ascending seq; settled ones are trimmed at the head
	bySeq         map[uint64]*call
	writes        int // in the table
	reads         int
	backingOff    int     // writes with retryAt set: later writes wait behind them
	dirty         bool    // order holds calls that must be sent
	entered       []*call // new in order since the last flush
	waitWrite     []*call // for a place in the table
	waitRead      []*call
	lateResponses int // leased responses that arrived too late

	boot   time.Duration // the last reading of the boot clock; 0: none
	bootOn time.Duration // the session's clock at that reading
}

// submit queues a new call.
func (m *sessionMachine) submit(now time.Duration, p *call) {
	switch {
	case m.ended != nil:
		m.release(p, Reply{}, m.ended)
		return
	case len(m.waitWrite)+len(m.waitRead) >= callsWaitingMax:
		m.release(p, Reply{}, wire.Errorf(wire.Code_TOO_MANY, "%d calls of this session wait already; wait for some of them", callsWaitingMax))
		return
	case rpcnet.CheckMethod(p.method) != nil:
		m.release(p, Reply{}, rpcnet.CheckMethod(p.method))
		return
	case len(p.payload)+len(p.method)+requestOverheadBytes > m.frameLimit:
		m.release(p, Reply{}, wire.Errorf(wire.Code_FRAME_TOO_LARGE, "a payload of %d bytes does not fit a frame of at most %d; send less at a time", len(p.payload), m.frameLimit))
		return
	}
	if p.deadline > 0 {
		m.due = minDue(m.due, p.deadline)
	}
	if p.readOnly {
		m.waitRead = append(m.waitRead, p)
	} else {
		m.waitWrite = append(m.waitWrite, p)
	}
	m.expediteLookup(now)
	m.admitCalls(now)
}

// admitCalls moves queued calls into the table while it has room, and sends
// them.
func (m *sessionMachine) admitCalls(now time.Duration) {
	for len(m.waitWrite) > 0 && m.writes < WritesInFlightMax {
		p := popCall(&m.waitWrite)
		p.prev = m.lastWrite
		m.writes++
		m.enter(p)
		m.lastWrite = p.seq
	}
	for len(m.waitRead) > 0 && m.reads < ReadsInFlightMax {
		p := popCall(&m.waitRead)
		m.reads++
		m.enter(p)
	}
	m.flush(now)
}

// enter numbers p and puts it into the table. A lone new call on a healthy
// route is the common case; flush then has only that call to check.
func (m *sessionMachine) enter(p *call) {
	m.nextSeq++
	p.seq = m.nextSeq
	m.order = append(m.order, p)
	m.bySeq[p.seq] = p
	m.entered = append(m.entered, p)
}

// flush sends the unsent calls in seq order; on a new route that is all
// unanswered calls. A write behind a refused write waits for that write's
// retry, because it would be refused too.
func (m *sessionMachine) flush(now time.Duration) {
	entered := m.entered
	m.entered = m.entered[:0]
	r := m.requestRoute()
	if r == nil {
		m.dirty = m.dirty || len(entered) > 0
		return
	}
	if !m.dirty {
		for _, p := range entered {
			if p.readOnly || m.backingOff == 0 {
				m.send(now, r, p)
			} else {
				m.dirty = true
			}
		}
		return
	}
	m.dirty = false
	behind := false
	for _, p := range m.order {
		switch {
		case p.settled || p.route == r.id && p.retryAt == 0:
		case p.retryAt > 0:
			behind = behind || !p.readOnly
		case behind && !p.readOnly:
			m.dirty = true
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
	if p.readOnly && !p.confirmed {
		p.bootAt = m.bootBefore(now)
	}
	if p.cancel {
		m.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Cancel{
			Cancel: &wire.CancelReq{Seq: p.seq, Prev: p.prev, Ack: m.ack()}}}})
	} else {
		f := new(requestFrame)
		req := &f.req
		req.Seq, req.Attempt, req.Prev, req.Ack, req.ReadOnly = p.seq, p.attempt, p.prev, m.ack(), p.readOnly
		req.Method, req.Payload, req.PushAck, req.Confirmed = p.method, p.payload, m.delivered, p.confirmed
		if p.deadline > 0 {
			req.TimeoutUs = uint64(max(1, (p.deadline - now).Microseconds()))
		}
		if !p.readOnly { // only a write commits the push acknowledgement
			m.pushAcked, m.pushAckAt = m.delivered, 0
		}
		f.kind.Request, f.frame.Kind = req, &f.kind
		m.act(action{kind: actSend, route: r.id, frame: &f.frame})
	}
	m.due = minDue(m.due, now+m.firstCheckDelay())
}

// bootBefore returns a time on the boot clock that is not after now. It reuses
// a recent reading: the attempt then counts as sent earlier, and its response
// as older, which is safe.
func (m *sessionMachine) bootBefore(now time.Duration) time.Duration {
	if m.boot == 0 || now-m.bootOn > bootAge {
		m.readBoot(now)
	}
	return m.boot
}

// readBoot reads the boot clock, which is a system call.
func (m *sessionMachine) readBoot(now time.Duration) time.Duration {
	m.boot, m.bootOn = m.cfg.boot(), now
	return m.boot
}

// ack is the lowest seq without an answer.
func (m *sessionMachine) ack() uint64 {
	if len(m.order) > 0 {
		return m.order[0].seq
	}
	return m.nextSeq + 1
}

// markUnsent makes the next flush send p.
func (m *sessionMachine) markUnsent(p *call) {
	if p.retryAt > 0 {
		p.retryAt = 0
		if !p.readOnly {
			m.backingOff--
		}
	}
	p.route = 0
	m.dirty = true
}

// retryMismatched retries at once the writes that were refused as out of order,
// now that p is settled.
func (m *sessionMachine) retryMismatched(p *call) {
	if p.readOnly || m.backingOff == 0 {
		return
	}
	for _, q := range m.order {
		if !q.settled && !q.readOnly && q.retryAt > 0 && wire.CodeOf(q.lastErr) == wire.Code_SEQ_MISMATCH {
			m.markUnsent(q)
		}
	}
}

// resend makes the next flush send all unanswered calls.
func (m *sessionMachine) resend() {
	for _, p := range m.order {
		if !p.settled {
			m.markUnsent(p)
		}
	}
	m.dirty = true
}

// unlink removes a write that was never sent from the chain of writes.
func (m *sessionMachine) unlink(p *call) {
	m.resolve(p)
	if m.lastWrite == p.seq {
		m.lastWrite = p.prev
	}
	for _, q := range m.order {
		if !q.readOnly && q.prev == p.seq {
			q.prev = p.prev
		}
	}
}

// resolve takes p out of the table.
func (m *sessionMachine) resolve(p *call) {
	if p.settled {
		return
	}
	p.settled = true
	delete(m.bySeq, p.seq)
	if p.readOnly {
		m.reads--
	} else {
		m.writes--
		if p.retryAt > 0 {
			m.backingOff--
		}
	}
	p.payload = nil
	for len(m.order) > 0 && m.order[0].settled {
		popCall(&m.order)
	}
	if len(m.order) > 2*(m.writes+m.reads)+64 { // one old call must not retain all later calls
		m.order = slices.DeleteFunc(m.order, func(q *call) bool { return q.settled })
	}
}

// release returns the result to p's caller, once.
func (m *sessionMachine) release(p *call, reply Reply, err error) {
	if p.released {
		return
	}
	p.released = true
	p.reply, p.err = reply, err
	m.act(action{kind: actRelease, call: p})
}

// tickCalls retries and expires calls, and returns when it is next needed.
func (m *sessionMachine) tickCalls(now time.Duration) (due time.Duration) {
	for _, list := range [][]*call{m.waitWrite, m.waitRead, m.order} {
		for _, p := range append([]*call(nil), list...) {
			switch {
			case p.settled:
			case !p.released && p.deadline > 0 && p.deadline <= now:
				m.abandon(now, p, expiredErr(p, context.DeadlineExceeded))
			case p.retryAt > 0 && p.retryAt <= now:
				m.markUnsent(p)
			}
			if p.settled {
				continue
			}
			if !p.released && p.deadline > now {
				due = minDue(due, p.deadline)
			}
			if p.retryAt > now {
				due = minDue(due, p.retryAt)
			}
		}
	}
	m.flush(now)
	return due
}

// expiredErr returns the error of a call whose time is up: DEADLINE_EXCEEDED, with
// cause.
func expiredErr(p *call, cause error) error {
	what := "no response arrived in time"
	switch {
	case p.attempt == 0:
		what = "the request was never sent: no node that serves the session was reached in time"
	case !p.readOnly:
		what = fmt.Sprintf("no response arrived in time, after %d attempts; whether the write took effect is not known", p.attempt)
	}
	if p.lastErr != nil {
		what += "; the last refusal was: " + p.lastErr.Error()
	}
	return &wire.CausedError{Err: wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "%s", what), Cause: cause}
}

// popCall removes and returns the first call of a list. An emptied list keeps its
// memory: most lists hold one call at a time.
func popCall(list *[]*call) *call {
	l := *list
	p := l[0]
	l[0] = nil
	if *list = l[1:]; len(l) == 1 {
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

// minDue is the earlier of two times, where 0 is never.
func minDue(a, b time.Duration) time.Duration {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// requestFrame holds a frame and its request in one allocation.
type requestFrame struct {
	req   wire.Request
	kind  wire.ClientFrame_Request
	frame wire.ClientFrame
}
