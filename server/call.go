package server

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/gopool"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// callPauseMin and callPauseMax bound the backoff between retries of a call.
	callPauseMin = 2 * time.Millisecond
	callPauseMax = 100 * time.Millisecond
	// callAttemptTimeout bounds one attempt, because an owner that does not
	// respond may be dead.
	callAttemptTimeout = 5 * time.Second
	// callBytesKeptMax is the largest reply that this node leaves unacknowledged
	// after its last call to a session. The session stores unacknowledged
	// replies, and they count towards wire.DetachedReplyBytesMax.
	callBytesKeptMax = 4 << 10
	// ackTime bounds how long a node tries to acknowledge replies. It is longer
	// than a failover.
	ackTime = 30 * time.Second
)

// callSequencer numbers the calls of Node.Call, and allows only one call per
// session in flight. The session runs calls serially anyway, and each call
// acknowledges the replies to earlier calls. With several in flight, the stored
// replies to later calls could permanently use up the space that an earlier
// call needs.
type callSequencer struct {
	mu   sync.Mutex
	last uint64
	open map[string]*sessionCalls // by session
	acks gopool.Pool              // see acknowledge
}

// sessionCalls tracks the running and waiting calls to one session.
type sessionCalls struct {
	count int
	turn  chan struct{} // a semaphore, held by the running call
}

// begin waits until no other call to the session is in flight, and returns the
// new call's sequence number. It fails only if ctx ends.
func (c *callSequencer) begin(ctx context.Context, session string) (seq uint64, err error) {
	c.mu.Lock()
	o := c.open[session]
	if o == nil {
		if c.open == nil {
			c.open = map[string]*sessionCalls{}
		}
		o = &sessionCalls{turn: make(chan struct{}, 1)}
		c.open[session] = o
	}
	o.count++
	c.mu.Unlock()
	select {
	case o.turn <- struct{}{}:
	case <-ctx.Done():
		c.leave(session)
		return 0, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last++
	return c.last, nil
}

// end lets the next call to the session begin. It reports whether no call was
// waiting.
func (c *callSequencer) end(session string) (last bool) {
	c.mu.Lock()
	<-c.open[session].turn
	c.mu.Unlock()
	return c.leave(session)
}

func (c *callSequencer) leave(session string) (last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := c.open[session]
	if o.count--; o.count > 0 {
		return false
	}
	delete(c.open, session)
	return true
}

// acknowledge sends a session an empty call in the background, so that the
// session can drop the replies that it stores for this node.
func (n *Node) acknowledge(session string) {
	n.calls.acks.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, ackTime)
		defer cancel()
		if _, err := n.callSession(ctx, session, wire.AckMethod, nil); err != nil {
			n.cfg.Log.Debug("replies were not acknowledged", "session", session, "err", err)
		}
	})
}

// Call runs a method of the application on a session, from any node, and
// returns the reply. It is meant for HTTP handlers, background jobs and other
// sessions. The session needs no client, and a call does not keep it from
// expiring. The call takes effect once, despite retries, crashes and moves. The
// handler's error is returned as it would be to a client.
//
// Call retries until the context ends (DEADLINE_EXCEEDED) or this node stops
// (SHUTTING_DOWN); the call may still take effect afterwards. Call returns
// CLIENT_GONE if the cluster declared this node dead meanwhile; then it is
// unknown whether the call took effect.
//
// A node's calls to one session run one at a time. A handler that calls its own
// session deadlocks until the context ends.
func (n *Node) Call(ctx context.Context, session, method string, payload []byte) ([]byte, error) {
	if method == "" || len(method) > wire.MethodBytesMax || wire.IsReservedMethod(method) {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a method's name has 1 to %d bytes, and is not one of Baton's own", wire.MethodBytesMax)
	}
	return n.callSession(ctx, session, method, payload)
}

// Push sends the clients of a session a durable message, from any node, as a [Node.Call] of a
// handler with [Tx.Push] does.
func (n *Node) Push(ctx context.Context, session string, payload []byte) error {
	_, err := n.callSession(ctx, session, wire.PushMethod, payload)
	return err
}

func (n *Node) callSession(ctx context.Context, session, method string, payload []byte) (answer []byte, err error) {
	if err := wire.CheckSessionID(session); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	seq, err := n.calls.begin(ctx, session)
	if err != nil {
		return nil, n.unfinishedCallError(session, wire.Errorf(wire.Code_RETRY, "others of this node come first"))
	}
	defer func() {
		if n.calls.end(session) && len(answer) > callBytesKeptMax {
			n.acknowledge(session)
		}
	}()
	req := &wire.CallReq{Session: session, Incarnation: n.worker.Incarnation(), Seq: seq, Ack: seq, Method: method, Payload: payload}
	if req.GetIncarnation() == 0 {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "this node is not registered at present: call again")
	}
	for pause := callPauseMin; ; pause = min(2*pause, callPauseMax) {
		reply, err := n.callOnce(ctx, req)
		switch {
		case err == nil && reply.GetCode() != wire.Code_OK:
			return nil, &wire.Error{Code: reply.GetCode(), Message: reply.GetMessage()}
		case err == nil:
			return reply.GetPayload(), nil
		case !isRetryableCall(wire.CodeOf(err)):
			return nil, err
		}
		req.Again = true
		if env.Sleep(ctx, n.cfg.Clock, pause) != nil {
			return nil, n.unfinishedCallError(session, err)
		}
	}
}

// unfinishedCallError returns the error for a call that ended without a reply,
// because its context ended or the node stopped. why is the error of the last
// attempt.
func (n *Node) unfinishedCallError(session string, why error) error {
	if n.ctx.Err() != nil {
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "this node has stopped; the call may still take effect (%v)", why)
	}
	return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "session %q did not answer in time; the call may still take effect (%v)", session, why)
}

// callOnce looks up the session's owner and sends it the call, without retries.
func (n *Node) callOnce(ctx context.Context, req *wire.CallReq) (*wire.Reply, error) {
	loc, err := n.worker.Find(ctx, req.GetSession())
	if err != nil {
		return nil, err
	}
	if at, ok := ctx.Deadline(); ok {
		req.TimeoutUs = uint64(max(time.Until(at).Microseconds(), 1))
	}
	ctx, cancel := context.WithTimeout(ctx, callAttemptTimeout)
	defer cancel()
	if loc.GetOwner().GetWorker() == n.id {
		return n.worker.Call(ctx, &wire.Owner{Worker: n.id, Incarnation: req.GetIncarnation()}, req)
	}
	reply := &wire.Reply{}
	return reply, peer.Invoke(ctx, n.peers, loc.GetEndpoint().MgmtAddr(), callSession, req, reply)
}

// isRetryableCall reports whether a call that failed with code should be
// retried.
func isRetryableCall(code wire.Code) bool {
	switch code {
	case wire.Code_RETRY, wire.Code_UNAVAILABLE, wire.Code_OVERLOADED, wire.Code_SHUTTING_DOWN, wire.Code_DEADLINE_EXCEEDED,
		wire.Code_NOT_LEADER, wire.Code_NO_OWNER, wire.Code_INTERNAL,
		wire.Code_UNKNOWN_METHOD: // from a node that is starting; an application's unknown method arrives in the reply
		return true
	}
	return false
}
