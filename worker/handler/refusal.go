package handler

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
)

// RefusalMessage returns the error message for a code with which the state machine
// refused a command.
func RefusalMessage(code wire.Code) string {
	switch code {
	case wire.Code_STATE_TOO_LARGE:
		return ErrStateTooLarge.Message
	case wire.Code_COLLECTIONS_FULL:
		return "the session's collections have as many bytes as they may: trim, delete or clear items, or raise the limit session-items"
	case wire.Code_VALUE_TOO_LARGE:
		return ErrValueTooLarge.Message
	case wire.Code_BAD_KEY:
		return ErrBadKey.Message
	case wire.Code_BUDGET_EXCEEDED:
		return "the cluster's disk budget is used up, or its disks are nearly full: close sessions, or see `baton status`"
	case wire.Code_REPLY_CACHE_FULL:
		return "too many replies are not acknowledged: read them, then retry"
	case wire.Code_OUTBOX_FULL:
		return "too many pushes are not received: let the client catch up, then retry"
	case wire.Code_INBOX_FULL:
		return "too many messages wait for a receiver, or too many have returned: call again later"
	case wire.Code_IDEMPOTENCY_KEY_REUSED:
		return "the idempotency key was used with another method or input: use a new key for each call"
	case wire.Code_TOO_MANY_KEYS:
		return "this credential has too many idempotency records: call again when older records have expired"
	case wire.Code_TASK_SUPERSEDED:
		return "the task was cancelled, or a later attempt has begun"
	case wire.Code_TOO_MANY:
		return fmt.Sprintf(
			"a session has at most %d alarms, tasks and streams, and keeps a quarter for its opener and for users with few",
			wire.AlarmsMax,
		)
	case wire.Code_QUOTA_EXCEEDED:
		return "the user, or whoever has opened the session, is at the quota of sessions or bytes: close sessions or delete data first"
	case wire.Code_SESSION_CLOSED:
		return "the session has ended, and another one has its id"
	case wire.Code_BAD_SECRET:
		return "the session's secret was replaced: get a new ticket"
	case wire.Code_REVOKED:
		return "this client's access was revoked: log in again to get new credentials"
	case wire.Code_TOKEN_USED:
		return "the open token was used already, and is valid for one session: get another one"
	case wire.Code_TOKEN_EXPIRED:
		return "the open token has expired: get another one"
	case wire.Code_RETRY:
		return "the cluster cannot accept this at the moment: retry"
	}
	return "refused by the cluster"
}
