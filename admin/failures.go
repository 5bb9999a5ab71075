package admin

import (
	"context"
	"time"
)

// The values of FailureInfo.Kind.
const (
	FailureOfAlarm    = "alarm"
	FailureOfResult   = "result"  // of a task
	FailureOfMessage  = "message" // to the session, or one that has returned to it
	FailureOfHook     = "hook"    // for an expiry, or for the leave of a member
	FailureOfHeldTask = "held"    // a task that cannot go on at present
)

// FailureInfo describes one item of a session's failed work: work without a caller that has failed five times, or cannot run.
// The session does not expire while it has any.
type FailureInfo struct {
	ID   string    `json:"id"`             // 16 hexadecimal digits
	Kind string    `json:"kind"`           // FailureOfAlarm, or another of those constants
	Name string    `json:"name"`           // of the alarm, the task or the message's method; of a hook, "expiry" or "leave"
	Key  string    `json:"key,omitempty"`  // of the task; of a leave, the member
	To   string    `json:"to,omitempty"`   // the receiver of a message that has returned
	From string    `json:"from,omitempty"` // the sender of a message whose handler fails
	At   time.Time `json:"at"`
	// Handler is the name that the application's code gives the alarm, task, stream or method, or "expiry" or "leave".
	Handler string `json:"handler"`
	// Code and Message are the error of the handler's last run, or the reason why a message has returned or a task is
	// held.
	Code    string `json:"code"`
	Message string `json:"message,omitempty"` // up to 256 bytes
	// NeedsRetry is set if the work runs again only after RetryFailures.
	NeedsRetry bool `json:"needs_retry,omitempty"`
	Recurring  bool `json:"recurring,omitempty"` // it is a recurring alarm
}

// FailureGroup is a session's failed work of one kind and handler.
type FailureGroup struct {
	Oldest FailureInfo `json:"oldest"`
	Count  int         `json:"count"`
}

// FailureGroupsMax bounds SessionInfo.Failures.
const FailureGroupsMax = 16

// FailureRequest selects failed work of a session.
type FailureRequest struct {
	ID      string `json:"id"`                // of the session
	Failure string `json:"failure,omitempty"` // a FailureInfo.ID; empty: all
	Handler string `json:"handler,omitempty"` // a FailureInfo.Handler; empty: all
	// Recurring makes a discard end a recurring alarm, instead of only its failed occurrence.
	Recurring bool   `json:"recurring,omitempty"`
	By        string `json:"by,omitempty"`
}

// The values of FailureOutcome.Outcome.
const (
	OutcomeApplied   = "applied" // the handler has ended the work
	OutcomeHook      = "hook"    // the application's hook has taken the failure
	OutcomeDiscarded = "discarded"
	OutcomeScheduled = "scheduled" // the work is tried now, and stays listed unless it gets further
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
// oldest failure first. A failure takes effect at most
// once, however often it is retried. RetryFailures fails with BAD_REQUEST if the session does not keep req.Failure.
//
// For a held task it only schedules the next attempt at once, and does not wait for that attempt.
func (a *Client) RetryFailures(ctx context.Context, req FailureRequest) ([]FailureOutcome, error) {
	return call(ctx, a, MethodRetryFailures, req)
}

// DiscardFailures deletes the selected failures without running a handler. A held task ends instead, and its result
// handler gets TASK_HELD. A message returns to its sender, an expiring session ends, and a leaving member is removed.
// DiscardFailures fails as RetryFailures does.
func (a *Client) DiscardFailures(ctx context.Context, req FailureRequest) ([]FailureOutcome, error) {
	return call(ctx, a, MethodDiscardFailures, req)
}

// DeadLetter describes a message between sessions that its receiver has not applied, and that could not be returned to its
// sender, usually because the sender has ended.
// The cluster keeps it until it is sent again or discarded.
type DeadLetter struct {
	ID     string `json:"id"` // 16 hexadecimal digits
	From   string `json:"from"`
	To     string `json:"to"`
	Method string `json:"method"`
	Code   string `json:"code"` // why it has had no effect
	Bytes  int    `json:"bytes"`
	User   string `json:"user,omitempty"` // whose call has caused it
	// IdempotencyKey is set if the letter stands for a task that had begun when its session, From, ended. Method is the
	// task's name. Such a letter cannot be sent again.
	IdempotencyKey string `json:"idempotency_key,omitempty"`
}

// DeadLettersPage is the most dead letters in one response.
const DeadLettersPage = 250

// DeadLetterFilter selects a page of dead letters.
type DeadLetterFilter struct {
	After string `json:"after,omitempty"` // the last DeadLetter.ID of the previous page
}

// DeadLetterRequest sends a dead letter again, to the session that now has its receiver's id, or discards it.
type DeadLetterRequest struct {
	ID      string `json:"id"`
	Discard bool   `json:"discard,omitempty"`
}

// DeadLetters returns a page of dead letters, sorted by id.
func (a *Client) DeadLetters(ctx context.Context, f DeadLetterFilter) ([]DeadLetter, error) {
	return call(ctx, a, MethodDeadLetters, f)
}

// ResolveDeadLetter carries out req, and does nothing if there is no such dead letter. It fails with INBOX_FULL, or with the
// reason for which the receiver does not exist. The dead letter is then still kept.
func (a *Client) ResolveDeadLetter(ctx context.Context, req DeadLetterRequest) error {
	_, err := call(ctx, a, MethodResolveDeadLetter, req)
	return err
}
