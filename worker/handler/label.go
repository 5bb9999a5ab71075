package handler

import "math/rand/v2"

// A label is a number that identifies one version of a session's state, so that an app can cache the state and tell
// whether its copy is current. Labels are not replicated: the owner keeps them in memory. Each label is drawn at
// random, because a counter would give the same number to the changes of a run that was dropped and to the changes of
// the next run.

// NewLabel returns a new label: a random number, never 0, under which an app may cache one version of a session's
// state.
func NewLabel() uint64 { return rand.Uint64() | 1 }

// Label returns the number under which an app may cache the state that the view shows. In a transaction, that is the
// state before any change by the transaction's own handler.
func (v *View) Label() uint64 {
	if v.tx == nil {
		return v.label
	}
	return v.tx.over.label
}

// NextLabel draws and returns the label, or cache key, that the session's state gets if this handler changes the state.
// The app caches its changed state under that label. Call NextLabel again each time the request is sent to an app, so
// that a result which was discarded and a later result never share a label.
func (tx *Tx) NextLabel() uint64 {
	tx.label = NewLabel()
	return tx.label
}

// AdvanceLabel makes the state take the label from NextLabel even if the handler changes no key. An app uses that when
// a handler has changed only data in the app's memory: the label in the next request then shows whether the handler's
// result was committed.
func (tx *Tx) AdvanceLabel() { tx.advances = true }
