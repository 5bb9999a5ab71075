package nodecall

import (
	"context"
	"crypto/rand"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
)

// Leaders reaches the leaders of all cells, which serve logins and the keys of sleeping sessions.
type Leaders interface {
	// MayNeedNoOwner is that of worker.NodeCalls.
	MayNeedNoOwner(_ *wire.UnownedReq, isKnownGone bool) bool
	// SendToLeader makes one attempt to have the leader of a session's cell serve a request.
	SendToLeader(context.Context, *wire.UnownedReq) (*wire.UnownedResp, error)
}

// TryUnowned serves a back end's call or query of a built-in key method without waking its session. If req has no method, it
// closes the session. With req.WillOpen, a call opens the session if there is none.
//
// If done is false, the session needs an owner, and the caller must go on with CallAs, QueryAs or CloseLife.
//
// A write that has no idempotency key gets one. If a copy of it may still be on its way, TryUnowned leaves that key in req,
// and the caller must use it for whatever follows, including the record of a refusal (R5).
func (c *Caller) TryUnowned(ctx context.Context, req *Request) (_ Response, done bool, _ error) {
	if c.cfg.Leaders == nil || !req.Caller.GetBackend() || req.check("") != nil {
		return Response{}, false, nil
	}
	call := &wire.NodeCall{Method: req.Method, Payload: req.Payload, Caller: req.Caller, Key: req.Key}
	out := &wire.UnownedReq{Session: req.Session, Call: call, Open: req.WillOpen, Close: req.Method == ""}
	if !c.cfg.Leaders.MayNeedNoOwner(out, req.IsKnownGone) {
		return Response{}, false, nil
	}
	call.Traceparent = tracing.FromContext(ctx)
	if call.Key == "" && !kv.IsRead(call.Method) {
		call.Key = rand.Text()
	}
	began := c.cfg.Clock.Now()
	resp, err := c.cfg.Leaders.SendToLeader(ctx, out)
	if err != nil {
		req.Key = call.Key
		if err := c.retry(ctx, req.Session, func(ctx context.Context) (err error) {
			resp, err = c.cfg.Leaders.SendToLeader(ctx, out)
			return err
		}); err != nil {
			return Response{}, true, err
		}
		c.recordPause(*req, began)
	}
	if resp.GetReply() == nil {
		return Response{}, false, nil
	}
	payload, err := outcome(resp.GetReply())
	return Response{
		Payload:         payload,
		Replayed:        resp.GetReply().GetReplayed(),
		IsErrorRecorded: resp.GetReply().GetReplayed(),
		LastPush: wire.PushCursor{
			Life: wire.Life{FirstEpoch: resp.GetFirstEpoch(), Recovery: resp.GetRecovery()},
			Seq:  resp.GetLastSeq(),
		},
		Owner:    resp.GetNode(),
		IsAsleep: true,
	}, true, err
}

// SendToLeader has the leader of a login's cell serve an operation on that login. It repeats the operation until the leader
// responds or ctx ends.
func (c *Caller) SendToLeader(ctx context.Context, req *wire.UnownedReq) (*wire.UnownedResp, error) {
	resp, err := c.cfg.Leaders.SendToLeader(ctx, req)
	if err == nil {
		return resp, nil
	}
	err = c.retry(ctx, req.GetSession(), func(ctx context.Context) (err error) {
		resp, err = c.cfg.Leaders.SendToLeader(ctx, req)
		return err
	})
	return resp, err
}
