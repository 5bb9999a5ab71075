package handler

import (
	"context"
	"iter"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// State is one committed version of a session. A Tx and a View read their session through nothing else. It does not
// change while a handler uses it, and its callers do not modify the values and messages that it returns.
type State interface {
	// Ordered reads the session's keys.
	state.Ordered
	// Bytes returns the size of keys and timers, as it counts towards wire.StateBytesMax.
	Bytes() int
	// Collections describes the session's collections, sorted by name.
	Collections() []*wire.Collection
	// Items returns the items of one of these collections. It may wait briefly. If it fails, whoever runs the handler
	// drops the outcome of the run.
	Items(collection string) (state.Ordered, error)
	// Timer returns the timer with an id, or nil.
	Timer(id *wire.TimerID) *wire.Timer
	// Timers yields all timers, in any order.
	Timers() iter.Seq[*wire.Timer]
	// RecordedMembers yields the members of which the session has a record, sorted by id.
	RecordedMembers() iter.Seq[*wire.Member]
	// AttachedMembers returns the members that have an attachment, sorted by ID.
	AttachedMembers() []Member
	// Expulsions returns the record of the users that handlers have expelled, or nil.
	Expulsions() *wire.Expulsions
}

// Request is the request for which a handler runs.
type Request struct {
	Fence Fence
	// IsStored is set if the request's cause is stored with the session, so that a restore may run it once more.
	IsStored bool
	// Internal is set if the caller may call internal methods.
	Internal bool
	// Tab is the client or page that has made a call or a query. It is zero for all other requests.
	Tab wire.Tab
	// User is the user, or the address of the anonymous page, that has made a call, a query or a login. It is zero for back
	// ends, and for all other requests.
	User   wire.CallerKey
	Caller Caller
}

// Caller connects a handler to whoever waits for it.
type Caller interface {
	// Context ends when the handler's result is no longer wanted.
	Context() context.Context
	// Interrupted returns the channel of Tx.Interrupted, which may be nil.
	Interrupted() <-chan struct{}
	// Protect is called by Tx.Protect.
	Protect(first bool) error
	// Traceparent returns the parent for the spans of the handler's messages and tasks, or "".
	Traceparent() string
	// ConfirmMethod is called by View.ConfirmMethod.
	ConfirmMethod(name string)
}
