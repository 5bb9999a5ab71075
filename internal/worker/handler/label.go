package handler

import "math/rand/v2"

// A label names the content of a session's state, so that another process can cache the state. Labels
// exist only in the owner's memory. Each is drawn at random: a counter would give the same number
// to the changes of a run that was dropped and to the changes of the next run.

// NewLabel returns a label that is not 0.
func NewLabel() uint64 { return rand.Uint64() | 1 }

// Label returns the label of the state that the view had before any change by its own handler.
func (v *View) Label() uint64 {
	if v.tx == nil {
		return v.label
	}
	return v.tx.over.label
}

// NextLabel draws the label that the state gets if the handler changes it. A handler that discards a
// result must draw again before it requests another.
func (tx *Tx) NextLabel() uint64 {
	tx.label = NewLabel()
	return tx.label
}

// AdvanceLabel gives the state the label from NextLabel even if no key changes. An app can then tell whether a run that has
// changed only its memory was committed.
func (tx *Tx) AdvanceLabel() { tx.advances = true }
