package handler

import (
	"context"
	"iter"

	"github.com/baton-cluster/baton/internal/wire"
)

// View is a query's view of its session: one immutable version of the state.
type View struct {
	tx *Tx // set instead of state and label if the client sent the query as a call

	guard *Guard
	state State
	label uint64
	req   Request
	reads readBudget
}

// NewView returns a view of state, which has the given label.
func NewView(guard *Guard, state State, label uint64, r Request) View {
	return View{guard: guard, state: state, label: label, req: r}
}

// View returns a read-only view of the transaction, for a query that a client sends as a call.
func (tx *Tx) View() *View { return &View{tx: tx, guard: tx.over.guard, req: tx.req} }

// MayCallInternal reports whether the caller may call internal methods.
func (v *View) MayCallInternal() bool { return v.req.Internal }

// User returns Request.User.
func (v *View) User() wire.CallerKey { return v.req.User }

// ConfirmMethod records that an app has the request's handler, and under which name metrics count it.
func (v *View) ConfirmMethod(name string) { v.req.Caller.ConfirmMethod(name) }

// Session is the session's id.
func (v *View) Session() string { return v.req.Fence.Session }

// Fence names the request.
func (v *View) Fence() Fence { return v.req.Fence }

// Context ends when the caller gives up or is disconnected, when its deadline
// passes, when this node stops, and when the handler has returned.
func (v *View) Context() context.Context {
	if v.tx != nil {
		return v.tx.Context()
	}
	return v.req.Caller.Context()
}

// Get returns a copy of the value at key, and whether there is one.
func (v *View) Get(key string) ([]byte, bool) {
	if v.tx != nil {
		return v.tx.Get(key)
	}
	value, ok := v.state.Get(key)
	return copyValue(value, ok), ok
}

// Scan is like Tx.Scan.
func (v *View) Scan(prefix, after string) iter.Seq2[string, []byte] {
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
