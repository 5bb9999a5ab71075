package backend

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker"
)

// Resolution is the outcome of an operator's request to retry or discard failed work. That is an alarm, a
// task's result or an undeliverable message that no handler or hook has applied, and that the session stores until an
// operator decides.
type Resolution uint8

// The outcomes of RetryFailure and DiscardFailure: the session no longer had the failure; the handler has succeeded
// this time; the failure hook has accepted the failure; or the failure was deleted.
const (
	AlreadyResolved Resolution = iota
	Applied
	PassedToHook
	Discarded
)

// RetryFailure retries an alarm, a task's result or an undeliverable message that the session has kept after its
// handler had failed. It runs the handler again and, if the handler fails again, the failure hook. After an error the
// session still keeps the failure, unless the error leaves the call's outcome unknown, as a timeout does.
func (c *Caller) RetryFailure(ctx context.Context, session string, kept worker.Kept) (Resolution, error) {
	req := &wire.ResolveFailure{Timer: kept.Timer, Cause: kept.GetCause(), Step: wire.ResolveFailure_STEP_HOOK}
	if kept.GetTo() != "" { // an undeliverable message has no handler here, only the hook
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

// DiscardFailure deletes an alarm, a task's result or an undeliverable message that the session has kept after its
// handler had failed. No handler runs.
func (c *Caller) DiscardFailure(ctx context.Context, session string, kept worker.Kept) (Resolution, error) {
	return c.resolveFailure(
		ctx,
		session,
		&wire.ResolveFailure{Timer: kept.Timer, Cause: kept.GetCause(), Step: wire.ResolveFailure_STEP_DISCARD},
		Discarded,
	)
}

// resolveFailure sends the request about failed work to the session's owner. It returns the parameter done if the
// request has taken effect, and AlreadyResolved if the session no longer had the failure or there is an error.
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
