package handler

import (
	"context"
	"iter"

	"github.com/baton-cluster/baton/internal/wire"
)

// View is a query's view of its session: one immutable version of the state.
type View struct {
	// tx is set if the view reads through a transaction; see Tx.View. The fields state and label are unused then.
	tx *Tx

	guard *Guard
	state State
	label uint64
	req   Request
	reads readBudget
	// hook is the context of a view from ForHook. recorded is set for a view from Recording.
	hook     context.Context
	recorded *Reads

	// IsShared is set by Application.Query if no code that has made the reply was told who calls. The worker may then
	// give the reply to other callers with the same permission.
	IsShared bool
}

// NewView returns the view on which a query runs. The parameter label is the number under which apps cache this version
// of the state; see NewLabel.
func NewView(guard *Guard, state State, label uint64, r Request) View {
	return View{guard: guard, state: state, label: label, req: r}
}

// View returns a read-only view that shows the transaction's uncommitted changes too. It serves code that takes a View,
// such as the handler of a query that a client has sent as a call.
func (tx *Tx) View() *View { return &View{tx: tx, guard: tx.over.guard, req: tx.req} }

// WithoutCaller returns a view of the same state that has nothing about the request's sender.
func (v *View) WithoutCaller() *View {
	r := Request{Fence: Fence{Session: v.Session(), Epoch: v.req.Fence.Epoch}, Caller: v.req.Caller}
	return &View{tx: v.tx, guard: v.guard, state: v.state, label: v.label, req: r}
}

// MayCallInternal reports whether the caller may call internal methods.
func (v *View) MayCallInternal() bool { return v.req.Permission == wire.Permission_PERMISSION_INTERNAL }

// Permission returns Request.Permission.
func (v *View) Permission() wire.Permission { return v.req.Permission }

// SetPermission replaces Request.Permission, before the handler runs.
func (v *View) SetPermission(p wire.Permission) {
	v.req.Permission = p
	if v.tx != nil {
		v.tx.req.Permission = p
	}
}

// Claims returns Request.Claims.
func (v *View) Claims() []byte { return v.req.Claims }

// User returns the user, or the address of the anonymous client, whose limits the request counts against. It is zero if
// the request has no user.
func (v *View) User() wire.CallerKey { return v.req.User }

// ConfirmMethod records that an app has the request's handler, and under which name metrics count it.
func (v *View) ConfirmMethod(name string) { v.req.Caller.ConfirmMethod(name) }

// Session is the session's id.
func (v *View) Session() string { return v.req.Fence.Session }

// Fence returns the fencing token and the idempotency key that the handler passes to other systems.
func (v *View) Fence() Fence { return v.req.Fence }

// Context ends when the caller gives up or is disconnected, when its deadline
// passes, when this node stops, and when the handler has returned.
func (v *View) Context() context.Context {
	switch {
	case v.hook != nil:
		return v.hook
	case v.tx != nil:
		return v.tx.Context()
	}
	return v.req.Caller.Context()
}

// Get returns a copy of the value at key, and whether there is one.
func (v *View) Get(key string) ([]byte, bool) {
	v.recorded.AddKey(key)
	if v.tx != nil {
		return v.tx.Get(key)
	}
	value, ok := v.state.Get(key)
	return copyValue(value, ok), ok
}

// Scan yields, in order, the keys that begin with prefix and are greater than the key in after, with copies of their
// values.
func (v *View) Scan(prefix, after string) iter.Seq2[string, []byte] {
	v.recorded.AddScan(prefix, after)
	if v.tx != nil {
		return v.tx.Scan(prefix, after)
	}
	return func(yield func(string, []byte) bool) {
		for key, value := range scanKeys(v.state, prefix, after) {
			if !yield(key, copyValue(value, true)) {
				return
			}
		}
	}
}
