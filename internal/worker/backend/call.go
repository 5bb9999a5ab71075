package backend

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

const (
	// requestCallsMax and requestBytesMax bound the calls in one request. A larger call travels
	// alone.
	requestCallsMax = wire.RepliesMax / 2
	requestBytesMax = 256 << 10
	// requestCallsFirst bounds the calls in a session's first request, before it is known how long they take.
	requestCallsFirst = 4
	// keptBytesMax is the size of the replies that this node may leave unacknowledged after
	// its last call to a session. The session stores unacknowledged replies.
	keptBytesMax = 4 << 10
	// ackTime bounds how long a node tries to acknowledge replies. It is longer than a failover.
	ackTime = 30 * time.Second
)

// call is a call that waits for its outcome.
type call struct {
	ctx              context.Context
	incarnation, seq uint64 // seq is 0 until the call has its turn
	firstSeq         uint64 // see wire.NodeCall
	method           string
	payload          []byte
	key              string
	caller           *wire.ExternalCaller

	// Only the queue's sender uses these until done is closed.
	sent    bool // an owner may have the call
	owners  ownerCount
	delayed bool // an attempt has found no owner, or has had no response
	// life is set once a call without a key may have taken effect. Only that life's deduplication window can tell,
	// so the call goes to no other life (P3).
	life wire.Life

	reply *wire.Reply
	done  chan struct{} // closed when reply is set
}

// ownerCount counts the owners to which a request was sent.
type ownerCount struct {
	epoch   uint64 // of the last owner
	earlier uint32
}

// countBefore records that the request is sent to the owner in loc, and returns the number of earlier owners.
func (o *ownerCount) countBefore(loc *wire.Location) uint32 {
	if o.epoch != 0 && loc.GetEpoch() > o.epoch {
		o.earlier++
	}
	o.epoch = max(o.epoch, loc.GetEpoch())
	return o.earlier
}

// Call runs a method on a session, once, and returns its reply. The method may be a reserved one.
// Calls that wait are bounded by the goroutines that make them.
func (c *Caller) Call(ctx context.Context, session, method string, payload []byte) ([]byte, error) {
	resp, err := c.call(ctx, Request{Session: session, Method: method, Payload: payload})
	return resp.Payload, err
}

func (c *Caller) call(ctx context.Context, req Request) (Response, error) {
	session := req.Session
	if handler.HoldsSession(ctx) {
		return Response{}, errBlockingCall
	}
	if err := wire.CheckSessionID(session); err != nil {
		return Response{}, err
	}
	// The payload is copied because the sender may still use it after ctx has ended.
	payload := bytes.Clone(req.Payload)
	var firstSeq uint64
	var lastErr error
	began := c.cfg.Clock.Now()
	// A call waits for an app outside the queue, so that it does not block calls that need no app (P9).
	// After NO_APP its seq can no longer take effect, so it may be queued again with a new seq.
	for wait := (appWait{}); ctx.Err() == nil && c.ctx.Err() == nil; {
		cl := &call{
			ctx: ctx, incarnation: c.cfg.Worker.Incarnation(), firstSeq: firstSeq, method: req.Method, payload: payload,
			key: req.Key, caller: req.Caller, done: make(chan struct{}),
		}
		if cl.incarnation == 0 {
			return Response{}, wire.Errorf(wire.Code_UNAVAILABLE, "this node is not registered at present: call again")
		}
		reply, err := c.awaitReply(session, cl)
		if reply == nil {
			return Response{}, c.unfinishedError(session, cmp.Or(err, lastErr))
		}
		if cl.delayed {
			c.recordPause(req, began)
		}
		result, err := outcome(reply)
		if reply.GetCode() != wire.Code_NO_APP || !c.awaitApp(ctx, session, &wait) {
			return Response{Payload: result, Replayed: reply.GetReplayed(), MayHaveRun: err != nil && cl.life != wire.Life{}}, err
		}
		firstSeq, lastErr = cmp.Or(firstSeq, cl.seq), err
	}
	return Response{}, c.unfinishedError(session, lastErr)
}

// awaitReply queues a call and returns its reply. If the call's context ends or the node stops first, it
// returns no reply, and the error of the last attempt, which may be nil.
func (c *Caller) awaitReply(session string, cl *call) (*wire.Reply, error) {
	q := c.enqueue(session, cl)
	select {
	case <-cl.done:
		return cl.reply, nil
	case <-cl.ctx.Done():
	case <-c.ctx.Done():
	}
	c.queues.mu.Lock()
	defer c.queues.mu.Unlock()
	q.remove(cl)
	return nil, q.lastErr
}

// enqueue queues a call. It starts the session's sender if necessary.
func (c *Caller) enqueue(session string, cl *call) *callQueue {
	c.queues.mu.Lock()
	defer c.queues.mu.Unlock()
	q := c.queues.of[session]
	if q == nil {
		if c.queues.of == nil {
			c.queues.of = map[string]*callQueue{}
		}
		q = &callQueue{size: requestCallsFirst}
		c.queues.of[session] = q
		c.jobs.Go(func() { c.sendQueue(session, q) })
	}
	q.add(cl)
	return q
}

// sendQueue sends a session's calls until none is left.
func (c *Caller) sendQueue(session string, q *callQueue) {
	pause, keptBytes := pauseMin, 0
	for c.ctx.Err() == nil {
		calls := c.queues.nextCallsOrRelease(session, q, &c.seq)
		if len(calls) == 0 {
			break
		}
		replies, err := c.attemptCalls(session, calls)
		c.queues.finishCalls(q, calls, replies, err)
		if len(replies) == 0 {
			_ = env.Sleep(c.ctx, c.cfg.Clock, pause)
			pause = min(2*pause, pauseMax)
			continue
		}
		pause, keptBytes = pauseMin, 0
		for _, r := range replies {
			keptBytes += len(r.GetPayload())
		}
	}
	if keptBytes > keptBytesMax {
		c.acknowledge(session)
	}
}

// attemptCalls sends calls to the session's owner, once. It returns the outcomes of the first
// calls, in which a final refusal counts as an outcome, and the retryable error of the others.
func (c *Caller) attemptCalls(session string, calls []*call) ([]*wire.Reply, error) {
	var resp *wire.CallResp
	loc, err := c.find(c.ctx, session)
	life := loc.Life()
	req := &wire.CallReq{
		Session:     session,
		Incarnation: calls[0].incarnation,
		Instance:    c.instance,
		FirstEpoch:  life.FirstEpoch,
		Recovery:    life.Recovery,
	}
	if err == nil {
		switch n := slices.IndexFunc(calls, func(cl *call) bool { return cl.life != wire.Life{} && cl.life != life }); {
		case n == 0:
			return c.refuseOtherLife(session, calls[0])
		case n > 0:
			calls = calls[:n]
		}
		for _, cl := range calls {
			req.Calls = append(req.Calls, &wire.NodeCall{
				Seq:           cl.seq,
				Method:        cl.method,
				Payload:       cl.payload,
				TimeoutUs:     timeoutUS(cl.ctx),
				Again:         cl.sent,
				Caller:        cl.caller,
				Key:           cl.key,
				Traceparent:   tracing.FromContext(cl.ctx),
				FirstSeq:      cl.firstSeq,
				EarlierOwners: cl.owners.countBefore(loc),
			})
			cl.sent = true
		}
		if resp, err = c.send(c.ctx, loc, req); !resp.GetUntouched() {
			kept := len(calls) - int(resp.GetDropped())
			for i, cl := range calls[kept:] {
				cl.sent = req.Calls[kept+i].GetAgain()
			}
			for _, cl := range calls[len(resp.GetReplies()):kept] {
				if cl.key == "" {
					cl.life = life
				}
			}
		}
	}
	if err != nil {
		if isRetryable(err) || c.ctx.Err() != nil {
			return nil, err
		}
		return slices.Repeat([]*wire.Reply{errorReply(err)}, len(calls)), nil
	}
	_, err = outcome(resp.GetRefusal())
	noApp := wire.CodeOf(err) == wire.Code_NO_APP
	if noApp { // the owner has dropped the remaining calls
		for i, cl := range calls {
			cl.sent = req.Calls[i].GetAgain()
		}
	}
	if noApp || err != nil && !isRetryable(err) {
		return append(slices.Clip(resp.GetReplies()), resp.GetRefusal()), nil
	}
	return resp.GetReplies(), err
}

// refuseOtherLife is attemptCalls for a call that may have taken effect in another life than the located one.
func (c *Caller) refuseOtherLife(session string, cl *call) ([]*wire.Reply, error) {
	ctx, cancel := context.WithTimeout(c.ctx, attemptTimeout)
	defer cancel()
	if loc, err := c.cfg.Router.FindInLog(ctx, session); !isGone(err) && (err != nil || loc.Life() == cl.life) {
		return nil, err // the location may have been old
	}
	return []*wire.Reply{errorReply(wire.Errorf(
		wire.Code_CLIENT_GONE,
		"session %q was opened again or recovered during the call: it is not known whether the call took effect before that",
		session,
	))}, nil
}

// errorReply returns the reply whose outcome is err.
func errorReply(err error) *wire.Reply {
	reply := &wire.Reply{Code: wire.CodeOf(err), Message: err.Error()}
	if typed := (*wire.Error)(nil); errors.As(err, &typed) {
		reply.Message = typed.Message
	}
	return reply
}

// acknowledge sends a session an empty call, so that the session can drop the replies that it
// stores for this node.
func (c *Caller) acknowledge(session string) {
	ctx, cancel := context.WithTimeout(c.ctx, ackTime)
	defer cancel()
	if _, err := c.Call(ctx, session, wire.AckMethod, nil); err != nil {
		c.cfg.Log.Debug("replies were not acknowledged", "session", session, "err", err)
	}
}
