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
	// Bytes returns the size of the session's keys, values and timers, as it counts towards wire.StateBytesMax.
	Bytes() int
	// Collections describes the session's collections, sorted by name.
	Collections() []*wire.Collection
	// Items returns the items of one of the session's collections. It may wait briefly for the local replica. If Items
	// fails, the code that runs the handler must drop whatever the handler returns.
	Items(collection string) (state.Ordered, error)
	// Timer returns the timer with an id, or nil.
	Timer(id *wire.TimerID) *wire.Timer
	// Timers yields all timers, in any order.
	Timers() iter.Seq[*wire.Timer]
	// RecordedMembers yields the users of which the replicated state has a record, sorted by id. A session has such
	// records only if the application has a join or leave hook.
	RecordedMembers() iter.Seq[*wire.Member]
	// AttachedMembers returns the members that have an attachment, sorted by ID.
	AttachedMembers() []Member
	// Expulsions returns the record of the users whose access handlers have withdrawn with Tx.Expel, or nil if there
	// are none.
	Expulsions() *wire.Expulsions
	// IsNew reports whether the session's type has yet to create the session.
	IsNew() bool
	// Attributes returns the session's user, TTL and deadline.
	Attributes() wire.Attributes
}

// Request is the request for which a handler runs.
type Request struct {
	Fence Fence
	// IsStored is set if a stored timer or message, or a step, has triggered the request. After a restore from a backup, such a
	// request may run once more.
	IsStored bool
	// IsUpgrade is set for the hook that upgrades the session's state.
	IsUpgrade bool
	// IsOfBackend is set if the caller has an API token, or is a node.
	IsOfBackend bool
	// Permission is the caller's. It is unspecified for alarms and hooks.
	Permission wire.Permission
	// Claims is the JSON object with the claims of a client's credentials, or empty. It must not be modified.
	Claims []byte
	// Tab identifies the client's handle of the session, such as a browser tab, that has made a call or a query. It is
	// zero for all other requests.
	Tab wire.Tab
	// User identifies whose limits a call, a query or a login counts against: the user, or the network address of an
	// anonymous client. It is zero for back ends, and for all other requests.
	User   wire.CallerKey
	Caller Caller
}

// Caller is the worker's side of a running request. Through it, a handler learns whether its result is still wanted,
// and tells the worker about its run.
type Caller interface {
	// Context ends when the handler's result is no longer wanted.
	Context() context.Context
	// Interrupted returns a channel that is closed when a move has waited too long for the handler; see Tx.Interrupted.
	// The channel may be nil.
	Interrupted() <-chan struct{}
	// Protect keeps the request's caller from cancelling the handler from now on. Tx.Protect explains the parameter and
	// the error.
	Protect(first bool) error
	// Traceparent returns the W3C trace context that the messages and tasks of the handler inherit, or "" if the
	// request is not traced.
	Traceparent() string
	// ConfirmMethod records that an app has the request's handler, and the name under which metrics count the request.
	ConfirmMethod(name string)
}

// ContextCaller is the Caller of code that runs outside a session's actor. It only supplies a context.
type ContextCaller struct{ Ctx context.Context }

// Context implements Caller, as the following methods do.
func (c ContextCaller) Context() context.Context   { return c.Ctx }
func (ContextCaller) Interrupted() <-chan struct{} { return nil }
func (ContextCaller) Protect(bool) error           { return nil }
func (ContextCaller) Traceparent() string          { return "" }
func (ContextCaller) ConfirmMethod(string)         {}
