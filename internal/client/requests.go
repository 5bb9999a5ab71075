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
// core.
type actionKind uint8

const (
	actDial    actionKind = iota + 1 // open a stream to addr for route, send frame
	actSend                          // send frame on route
	actProbe                         // see coreConfig.gotPackets
	actDrop                          // finish route's stream and forget it
	actRelease                       // wake call's caller
	actPush                          // hand push to the application
	actGap                           // report gap to the application
	actMove                          // notify the application of a move
	actAttempt                       // report attempt
	actGreet                         // send addr a background Hello; see book
	actRenew                         // fetch new credentials for core.setCredentials
	actReady                         // the session is attached for the first time
	actEnd                           // the session has ended; core.ended is the reason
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

// requests is the table of a client instance's unanswered requests. It is part
// of core; see there for the rules of routing.
type requests struct {
	nextSeq    uint64  // last seq given out
	lastWrite  uint64  // last write-class seq given out
	order      []*call // ascending seq; settled ones are trimmed at the head
	bySeq      map[uint64]*call
	writes     int // in the table
	reads      int
	backingOff int     // writes with retryAt set: later writes wait behind them
	dirty      bool    // order holds calls that must be sent
	entered    []*call // new in order since the last flush
	waitWrite  []*call // for a place in the table
	waitRead   []*call
	late       int // leased responses that arrived too late

	boot   time.Duration // the last reading of the boot clock; 0: none
	bootOn time.Duration // the session's clock at that reading
}

// submit queues a new call.
func (c *core) submit(now time.Duration, p *call) {
	switch {
	case c.ended != nil:
		c.release(p, Reply{}, c.ended)
		return
	case len(c.waitWrite)+len(c.waitRead) >= callsWaitingMax:
		c.release(p, Reply{}, wire.Errorf(wire.Code_TOO_MANY, "%d calls of this session wait already; wait for some of them", callsWaitingMax))
		return
	case rpcnet.CheckMethod(p.method) != nil:
		c.release(p, Reply{}, rpcnet.CheckMethod(p.method))
		return
	case len(p.payload)+len(p.method)+requestOverheadBytes > c.frameLimit:
		c.release(p, Reply{}, wire.Errorf(wire.Code_FRAME_TOO_LARGE, "a payload of %d bytes does not fit a frame of at most %d; send less at a time", len(p.payload), c.frameLimit))
		return
	}
	if p.deadline > 0 {
		c.due = minDue(c.due, p.deadline)
	}
	if p.readOnly {
		c.waitRead = append(c.waitRead, p)
	} else {
		c.waitWrite = append(c.waitWrite, p)
	}
	c.expediteLookup(now)
	c.admitCalls(now)
}

// admitCalls moves queued calls into the table while it has room, and sends
// them.
func (c *core) admitCalls(now time.Duration) {
	for len(c.waitWrite) > 0 && c.writes < WritesInFlightMax {
		p := pop(&c.waitWrite)
		p.prev = c.lastWrite
		c.writes++
		c.enter(p)
		c.lastWrite = p.seq
	}
	for len(c.waitRead) > 0 && c.reads < ReadsInFlightMax {
		p := pop(&c.waitRead)
		c.reads++
		c.enter(p)
	}
	c.flush(now)
}

// enter numbers p and puts it into the table. A lone new call on a healthy
// route is the common case; flush then has only that call to check.
func (c *core) enter(p *call) {
	c.nextSeq++
	p.seq = c.nextSeq
	c.order = append(c.order, p)
	c.bySeq[p.seq] = p
	c.entered = append(c.entered, p)
}

// flush sends the unsent calls in seq order; on a new route that is all
// unanswered calls. A write behind a refused write waits for that write's
// retry, because it would be refused too.
func (c *core) flush(now time.Duration) {
	entered := c.entered
	c.entered = c.entered[:0]
	r := c.requestRoute()
	if r == nil {
		c.dirty = c.dirty || len(entered) > 0
		return
	}
	if !c.dirty {
		for _, p := range entered {
			if p.readOnly || c.backingOff == 0 {
				c.send(now, r, p)
			} else {
				c.dirty = true
			}
		}
		return
	}
	c.dirty = false
	behind := false
	for _, p := range c.order {
		switch {
		case p.settled || p.route == r.id && p.retryAt == 0:
		case p.retryAt > 0:
			behind = behind || !p.readOnly
		case behind && !p.readOnly:
			c.dirty = true
		default:
			c.send(now, r, p)
		}
	}
}

// send sends one attempt of p on r.
func (c *core) send(now time.Duration, r *route, p *call) {
	p.attempt++
	p.route = r.id
	p.sentAt = now
	if p.readOnly && !p.confirmed {
		p.bootAt = c.bootBefore(now)
	}
	if p.cancel {
		c.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Cancel{
			Cancel: &wire.CancelReq{Seq: p.seq, Prev: p.prev, Ack: c.ack()}}}})
	} else {
		f := new(requestFrame)
		req := &f.req
		req.Seq, req.Attempt, req.Prev, req.Ack, req.ReadOnly = p.seq, p.attempt, p.prev, c.ack(), p.readOnly
		req.Method, req.Payload, req.PushAck, req.Confirmed = p.method, p.payload, c.delivered, p.confirmed
		if p.deadline > 0 {
			req.TimeoutUs = uint64(max(1, (p.deadline - now).Microseconds()))
		}
		if !p.readOnly { // only a write commits the push acknowledgement
			c.pushAcked, c.pushAckAt = c.delivered, 0
		}
		f.kind.Request, f.frame.Kind = req, &f.kind
		c.act(action{kind: actSend, route: r.id, frame: &f.frame})
	}
	c.due = minDue(c.due, now+c.firstCheckDelay())
}

// bootBefore returns a time on the boot clock that is not after now. It reuses
// a recent reading: the attempt then counts as sent earlier, and its response
// as older, which is safe.
func (c *core) bootBefore(now time.Duration) time.Duration {
	if c.boot == 0 || now-c.bootOn > bootAge {
		c.readBoot(now)
	}
	return c.boot
}

// readBoot reads the boot clock, which is a system call.
func (c *core) readBoot(now time.Duration) time.Duration {
	c.boot, c.bootOn = c.cfg.boot(), now
	return c.boot
}

// ack is the lowest seq without an answer.
func (c *core) ack() uint64 {
	if len(c.order) > 0 {
		return c.order[0].seq
	}
	return c.nextSeq + 1
}

// markUnsent makes the next flush send p.
func (c *core) markUnsent(p *call) {
	if p.retryAt > 0 {
		p.retryAt = 0
		if !p.readOnly {
			c.backingOff--
		}
	}
	p.route = 0
	c.dirty = true
}

// retryMismatched retries at once the writes that were refused as out of order,
// now that p is settled.
func (c *core) retryMismatched(p *call) {
	if p.readOnly || c.backingOff == 0 {
		return
	}
	for _, q := range c.order {
		if !q.settled && !q.readOnly && q.retryAt > 0 && wire.CodeOf(q.lastErr) == wire.Code_SEQ_MISMATCH {
			c.markUnsent(q)
		}
	}
}

// resend makes the next flush send all unanswered calls.
func (c *core) resend() {
	for _, p := range c.order {
		if !p.settled {
			c.markUnsent(p)
		}
	}
	c.dirty = true
}

// unlink removes a write that was never sent from the chain of writes.
func (c *core) unlink(p *call) {
	c.resolve(p)
	if c.lastWrite == p.seq {
		c.lastWrite = p.prev
	}
	for _, q := range c.order {
		if !q.readOnly && q.prev == p.seq {
			q.prev = p.prev
		}
	}
}

// resolve takes p out of the table.
func (c *core) resolve(p *call) {
	if p.settled {
		return
	}
	p.settled = true
	delete(c.bySeq, p.seq)
	if p.readOnly {
		c.reads--
	} else {
		c.writes--
		if p.retryAt > 0 {
			c.backingOff--
		}
	}
	p.payload = nil
	for len(c.order) > 0 && c.order[0].settled {
		pop(&c.order)
	}
	if len(c.order) > 2*(c.writes+c.reads)+64 { // one old call must not retain all later calls
		c.order = slices.DeleteFunc(c.order, func(q *call) bool { return q.settled })
	}
}

// release returns the result to p's caller, once.
func (c *core) release(p *call, reply Reply, err error) {
	if p.released {
		return
	}
	p.released = true
	p.reply, p.err = reply, err
	c.act(action{kind: actRelease, call: p})
}

// tickCalls retries and expires calls, and returns when it is next needed.
func (c *core) tickCalls(now time.Duration) (due time.Duration) {
	for _, list := range [][]*call{c.waitWrite, c.waitRead, c.order} {
		for _, p := range append([]*call(nil), list...) {
			switch {
			case p.settled:
			case !p.released && p.deadline > 0 && p.deadline <= now:
				c.abandon(now, p, expired(p, context.DeadlineExceeded))
			case p.retryAt > 0 && p.retryAt <= now:
				c.markUnsent(p)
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
	c.flush(now)
	return due
}

// expired returns the error of a call whose time is up: DEADLINE_EXCEEDED, with
// cause.
func expired(p *call, cause error) error {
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

// pop removes and returns the first call of a list. An emptied list keeps its
// memory: most lists hold one call at a time.
func pop(list *[]*call) *call {
	l := *list
	p := l[0]
	l[0] = nil
	if *list = l[1:]; len(l) == 1 {
		*list = l[:0]
	}
	return p
}

// drop removes p from a list.
func drop(list *[]*call, p *call) {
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
