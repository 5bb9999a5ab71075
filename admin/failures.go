package admin

import (
	"context"
	"time"
)

// The values of FailureInfo.Kind.
const (
	FailureOfAlarm    = "alarm"
	FailureOfResult   = "result"  // of a task
	FailureOfMessage  = "message" // that has returned to the session
	FailureOfHeldTask = "held"    // a task that cannot go on at present
)

// FailureInfo describes one item of a session's failed work: work that neither its handler nor a hook of the application has
// applied. The session keeps it until it is retried or discarded, and does not expire meanwhile.
//
// A task that is held is in the same list. It has not ended, and continues by itself unless TaskInfo.NeedsRetry is set.
type FailureInfo struct {
	ID   string    `json:"id"`             // 16 hexadecimal digits
	Kind string    `json:"kind"`           // FailureOfAlarm, FailureOfResult, FailureOfMessage or FailureOfHeldTask
	Name string    `json:"name"`           // of the alarm, the task, or the message's method
	Key  string    `json:"key,omitempty"`  // of the task
	To   string    `json:"to,omitempty"`   // the receiver of a message that has returned
	From string    `json:"from,omitempty"` // the sender of a message that the session's code could not read
	At   time.Time `json:"at"`
	// Code and Message are the error of the handler's last run, or the reason why a message has returned or a task is
	// held.
	Code    string `json:"code"`
	Message string `json:"message,omitempty"` // up to 256 bytes
	// Later counts the occurrences of a recurring alarm that have failed since. They are not kept.
	Later uint64 `json:"later,omitempty"`
}

// FailureRequest selects failed work of a session.
type FailureRequest struct {
	ID      string `json:"id"`                // of the session
	Failure string `json:"failure,omitempty"` // a FailureInfo.ID; empty: all
	By      string `json:"by,omitempty"`
}

// The values of FailureOutcome.Outcome.
const (
	OutcomeApplied   = "applied" // the handler has succeeded
	OutcomeHook      = "hook"    // the application's hook has taken the failure
	OutcomeDiscarded = "discarded"
	OutcomeScheduled = "scheduled" // the held task is tried now, and stays held unless it gets further
	OutcomeEnded     = "ended"     // the held task has ended, and its result handler gets TASK_HELD
	OutcomeGone      = "gone"      // another request, or a handler, has removed the failure meanwhile
	OutcomeFailed    = "failed"    // see FailureOutcome.Error
)

// FailureOutcome is the result of retrying or discarding failed work.
type FailureOutcome struct {
	Session string      `json:"session"`
	Failure FailureInfo `json:"failure"`
	Outcome string      `json:"outcome"`
	// Error is set for OutcomeFailed. The failure is then still kept, unless the request took effect after its timeout.
	Error string `json:"error,omitempty"`
}

// RetryFailures runs the handler of each selected failure once more, with the idempotency key of its earlier runs, the
// oldest failure first. If the handler fails again, the application's failure hook runs. A failure takes effect at most
// once, however often it is retried. RetryFailures fails with BAD_REQUEST if the session does not keep req.Failure.
//
// For a held task it only schedules the next attempt at once, and does not wait for that attempt.
func (a *Client) RetryFailures(ctx context.Context, req FailureRequest) ([]FailureOutcome, error) {
	return call(ctx, a, MethodRetryFailures, req)
}

// DiscardFailures deletes the selected failures without running a handler. A held task ends instead, and its result
// handler gets TASK_HELD. DiscardFailures fails as RetryFailures does.
func (a *Client) DiscardFailures(ctx context.Context, req FailureRequest) ([]FailureOutcome, error) {
	return call(ctx, a, MethodDiscardFailures, req)
}
