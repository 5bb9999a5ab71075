// Package ctxerr makes the error of a request whose context has ended match the context's error. The parts of Baton
// report what they were waiting for, such as a leader, and do not all keep that cause. The public packages add it here.
package ctxerr

import (
	"context"
	"errors"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Check returns DEADLINE_EXCEEDED, with the context's error as its cause, if ctx has ended.
func Check(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the request was not sent: %w", err)
	}
	return nil
}

// Wrap returns err so that it also matches the error of ctx, if ctx has ended. Code and text stay the same. A final
// refusal, such as a handler's error, is returned as it is, because the context has not caused it.
func Wrap(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	cause := ctx.Err()
	// A socket or a peer that has the deadline may notice it before the context does.
	if deadline, ok := ctx.Deadline(); cause == nil && ok && time.Until(deadline) <= 0 {
		cause = context.DeadlineExceeded
	}
	if cause == nil || errors.Is(err, cause) || isFinal(wire.CodeOf(err)) {
		return err
	}
	return interrupted{err, cause}
}

func isFinal(c wire.Code) bool {
	return !c.Retryable() && c != wire.Code_INTERNAL && c != wire.Code_CANCELLED
}

// Do calls request unless ctx has ended, and wraps its error.
func Do[T any](ctx context.Context, request func() (T, error)) (T, error) {
	if err := Check(ctx); err != nil {
		return *new(T), err
	}
	result, err := request()
	return result, Wrap(ctx, err)
}

// interrupted is an error together with the error of its request's context.
type interrupted struct{ err, cause error }

func (e interrupted) Error() string   { return e.err.Error() }
func (e interrupted) Unwrap() []error { return []error{e.err, e.cause} }
