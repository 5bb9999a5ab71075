package backend

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
)

// Resolution is the way in which a kept failure has ended.
type Resolution uint8

// The resolutions. AlreadyResolved means that the session no longer had the failure.
const (
	AlreadyResolved Resolution = iota
	Applied
	PassedToHook
	Discarded
)

// RetryFailure runs the handler of a kept failure and, if the handler fails again,
// the failure hook. After an error the failure is still kept, unless the call's outcome is unknown.
func (c *Caller) RetryFailure(ctx context.Context, session string, kept worker.Kept) (Resolution, error) {
	req := &wire.ResolveFailure{Timer: kept.Timer, Cause: kept.GetCause(), Step: wire.ResolveFailure_STEP_HOOK}
	if kept.GetTo() != "" { // a returned message has only a hook
		return c.resolveFailure(ctx, session, req, PassedToHook)
	}
	how, err := c.resolveFailure(ctx, session, &wire.ResolveFailure{Timer: kept.Timer, Cause: kept.GetCause()}, Applied)
	if isFailureOfHandler(err) {
		if how, hookErr := c.resolveFailure(ctx, session, req, PassedToHook); hookErr == nil {
			return how, nil
		}
	}
	return how, err
}

// isFailureOfHandler reports whether a handler has run and failed, as opposed to the cluster being unable to run or commit it.
func isFailureOfHandler(err error) bool {
	switch code := wire.CodeOf(err); code {
	case wire.Code_OK, wire.Code_DEADLINE_EXCEEDED, wire.Code_CANCELLED, wire.Code_CLIENT_GONE, wire.Code_UNKNOWN_METHOD,
		wire.Code_BUDGET_EXCEEDED, wire.Code_QUOTA_EXCEEDED, wire.Code_INBOX_FULL:
		return false
	default:
		return !code.Retryable()
	}
}

// DiscardFailure deletes a kept failure. No handler runs.
func (c *Caller) DiscardFailure(ctx context.Context, session string, kept worker.Kept) (Resolution, error) {
	return c.resolveFailure(
		ctx,
		session,
		&wire.ResolveFailure{Timer: kept.Timer, Cause: kept.GetCause(), Step: wire.ResolveFailure_STEP_DISCARD},
		Discarded,
	)
}

// resolveFailure returns done if the request has taken effect.
func (c *Caller) resolveFailure(ctx context.Context, session string, req *wire.ResolveFailure, done Resolution) (Resolution, error) {
	payload, err := proto.Marshal(req)
	if err == nil {
		payload, err = c.Call(ctx, session, wire.ResolveMethod, payload)
	}
	if len(payload) == 0 || err != nil {
		return AlreadyResolved, err
	}
	return done, nil
}
