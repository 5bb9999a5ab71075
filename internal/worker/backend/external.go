package backend

import (
	"context"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
)

// Request is a call or query of a caller outside the cluster.
type Request struct {
	Session, Method string
	Payload         []byte
	// Key is a call's idempotency key, of up to wire.IdempotencyKeyBytesMax bytes of UTF-8. Without
	// a key, each CallAs is a new call.
	Key string
	// Caller is required, and must not be changed afterwards. The code that has authenticated a
	// back end must also check its prefix, and that it may call.
	Caller *wire.ExternalCaller
}

// Response is the outcome of a Request.
type Response struct {
	Payload []byte // must not be changed
	// Replayed is set if an earlier call with the same key produced the payload, or the error. It may
	// be missing if this node had to repeat its request to the owner.
	Replayed bool
	// LastPush is the position after the last push that a query's state includes.
	LastPush wire.PushCursor
	// MayHaveRun is set if a call without a key has failed, but an earlier attempt may have taken effect.
	MayHaveRun bool
}

// CallAs is Call for a caller outside the cluster. It restarts the session's TTL. A call with a key
// takes effect once through all nodes; it may fail with IDEMPOTENCY_KEY_REUSED or TOO_MANY_KEYS.
func (c *Caller) CallAs(ctx context.Context, req Request) (Response, error) {
	if err := req.check(); err != nil {
		return Response{}, err
	}
	return c.call(ctx, req)
}

// QueryAs is Query for a caller outside the cluster. It ignores the request's key. The method may be
// wire.ReadMethod, which then only describes the collections.
func (c *Caller) QueryAs(ctx context.Context, req Request) (Response, error) {
	if err := req.check(wire.ReadMethod); err != nil {
		return Response{}, err
	}
	return c.query(ctx, req)
}

// check refuses a request that the owner must not get. Text that is not UTF-8 cannot be encoded,
// and would block the other calls to the session. Of the reserved methods it accepts only those that are allowed.
func (r *Request) check(allowed ...string) error {
	switch {
	case !r.Caller.GetBackend() && r.Caller.GetGrant() == nil:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "the request has neither an API token nor a ticket")
	case len(r.Key) > wire.IdempotencyKeyBytesMax:
		return wire.Errorf(wire.Code_BAD_REQUEST, "an idempotency key has at most %d bytes", wire.IdempotencyKeyBytesMax)
	case !utf8.ValidString(r.Key) || !utf8.ValidString(r.Method) || !utf8.ValidString(r.Caller.GetCredential()):
		return wire.Errorf(wire.Code_BAD_REQUEST, "method, idempotency key and identity must be valid UTF-8")
	case slices.Contains(allowed, r.Method):
		return nil
	}
	return CheckMethod(r.Method)
}

// recordPause records that a caller outside the cluster has had to wait for an owner, as attached clients report it.
func (c *Caller) recordPause(req Request, began time.Duration) {
	if req.Caller != nil && c.cfg.Meter != nil {
		took := min(c.cfg.Clock.Now()-began, meter.PauseMax)
		c.cfg.Meter.RecordPause(
			meter.Pause{At: c.cfg.Clock.Wall(), Session: req.Session, Identity: req.Caller.GetGrant().GetIdentity(), Took: took},
		)
	}
}
