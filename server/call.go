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
	// callPauseMin and callPauseMax bound the pauses before a call is repeated.
	callPauseMin = 2 * time.Millisecond
	callPauseMax = 100 * time.Millisecond
	// callAttempt bounds one attempt: an owner that does not answer may be dead.
	callAttempt = 5 * time.Second
	// callBytesKeptMax is how large a reply may be that a session keeps for a node that does not
	// call it any more. Such replies count towards wire.DetachedReplyBytesMax.
	callBytesKeptMax = 4 << 10
	// ackTime bounds how long a node tries to acknowledge replies: longer than a failover.
	ackTime = 30 * time.Second
)

// ownCalls numbers the calls that this node makes for its application. Those to one session take
// turns. The session runs them one after the other in any case, and each acknowledges the replies
// to the former ones. If several were under way, the replies to later ones could take all the room
// that an earlier one needs, for ever.
type ownCalls struct {
	mu   sync.Mutex
	last uint64
	open map[string]*openCalls // by session
	acks gopool.Pool           // see acknowledge
}

// openCalls are the calls to one session that have not ended.
type openCalls struct {
	count int
	turn  chan struct{} // full while one has its turn
}

// begin waits for a call's turn and returns its number. An error is that of ctx.
func (c *ownCalls) begin(ctx context.Context, session string) (seq uint64, err error) {
	c.mu.Lock()
	o := c.open[session]
	if o == nil {
		if c.open == nil {
			c.open = map[string]*openCalls{}
		}
		o = &openCalls{turn: make(chan struct{}, 1)}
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

// end passes the turn on. It reports whether there is no other call.
func (c *ownCalls) end(session string) (last bool) {
	c.mu.Lock()
	<-c.open[session].turn
	c.mu.Unlock()
	return c.leave(session)
}

func (c *ownCalls) leave(session string) (last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := c.open[session]
	if o.count--; o.count > 0 {
		return false
	}
	delete(c.open, session)
	return true
}

// acknowledge calls a session for nothing but to let it drop its replies to this node.
func (n *Node) acknowledge(session string) {
	n.calls.acks.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, ackTime)
		defer cancel()
		if _, err := n.callSession(ctx, session, wire.AckMethod, nil); err != nil {
			n.cfg.Log.Debug("replies were not acknowledged", "session", session, "err", err)
		}
	})
}

// Call runs a method of the application on a session, from any node, and returns the reply:
// for HTTP handlers, workers and other sessions. The session needs no client, and a call does
// not keep it from expiring. The call takes effect once, whatever is repeated, crashes or moves
// meanwhile, and the handler's error is returned as it is to a client.
//
// Call repeats the call until the context ends, and then returns DEADLINE_EXCEEDED, or until
// this node has stopped, and then returns SHUTTING_DOWN. The call may still take effect. Call
// returns CLIENT_GONE if the cluster took this node for dead meanwhile: then it is not known
// whether the call took effect.
//
// Calls of this node to one session take turns. A handler that calls its own session waits for
// itself, until the context ends.
func (n *Node) Call(ctx context.Context, session, method string, payload []byte) ([]byte, error) {
	if method == "" || len(method) > wire.MethodBytesMax || wire.OwnMethod(method) {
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
		return nil, n.unanswered(session, wire.Errorf(wire.Code_RETRY, "others of this node come first"))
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
		case !mayCallAgain(wire.CodeOf(err)):
			return nil, err
		}
		req.Again = true
		if env.Sleep(ctx, n.cfg.Clock, pause) != nil {
			return nil, n.unanswered(session, err)
		}
	}
}

// unanswered is the error of a call whose time is over. why is that of its last attempt.
func (n *Node) unanswered(session string, why error) error {
	if n.ctx.Err() != nil {
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "this node has stopped; the call may still take effect (%v)", why)
	}
	return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "session %q did not answer in time; the call may still take effect (%v)", session, why)
}

// callOnce brings the call to the session's owner.
func (n *Node) callOnce(ctx context.Context, req *wire.CallReq) (*wire.Reply, error) {
	loc, err := n.worker.Find(ctx, req.GetSession())
	if err != nil {
		return nil, err
	}
	if at, ok := ctx.Deadline(); ok {
		req.TimeoutUs = uint64(max(time.Until(at).Microseconds(), 1))
	}
	ctx, cancel := context.WithTimeout(ctx, callAttempt)
	defer cancel()
	if loc.GetOwner().GetWorker() == n.id {
		return n.worker.Call(ctx, &wire.Owner{Worker: n.id, Incarnation: req.GetIncarnation()}, req)
	}
	reply := &wire.Reply{}
	return reply, peer.Invoke(ctx, n.peers, loc.GetEndpoint().MgmtAddr(), callSession, req, reply)
}

// mayCallAgain reports whether a refusal is over soon.
func mayCallAgain(code wire.Code) bool {
	switch code {
	case wire.Code_RETRY, wire.Code_UNAVAILABLE, wire.Code_OVERLOADED, wire.Code_SHUTTING_DOWN, wire.Code_DEADLINE_EXCEEDED,
		wire.Code_NOT_LEADER, wire.Code_NO_OWNER, wire.Code_INTERNAL,
		wire.Code_UNKNOWN_METHOD: // of a node that starts: a handler's is an outcome
		return true
	}
	return false
}
