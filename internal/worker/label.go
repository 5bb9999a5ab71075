package worker

import (
	"hash/maphash"
	"math/rand/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// A label names the content of a session's state, so that another process can cache the state. Labels
// exist only in the owner's memory. Each is drawn at random: a counter would give the same number
// to the changes of a run that was dropped and to the changes of the next run.

// newLabel returns a label that is not 0.
func newLabel() uint64 { return rand.Uint64() | 1 }

var labelSeed = maphash.MakeSeed()

// labelOfRow returns a label that is the same for each copy of one version of a row. Otherwise each query
// of an inactive session would miss the cache.
func labelOfRow(row *wire.SessionRow) uint64 {
	type version struct {
		worker string
		change uint64
	}
	return maphash.Comparable(labelSeed, version{row.GetOwner().GetWorker(), row.GetChange()}) | 1
}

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
	tx.label = newLabel()
	return tx.label
}

// recordLabel labels the overlay after a handler has changed it, and remembers a label that the handler
// has drawn until w has its result.
func (b *batch) recordLabel(tx *Tx, w *wire.Write) {
	switch {
	case len(w.GetChanges()) == 0:
	case tx.label == 0:
		tx.over.label = newLabel()
	default:
		if b.labels == nil {
			b.labels = make(map[*wire.Write]uint64, len(b.reqs))
		}
		tx.over.label, b.labels[w] = tx.label, tx.label
	}
}

// applyLabel labels the activation after the changes of w.
func (b *batch) applyLabel(w *wire.Write) {
	if label := b.labels[w]; label != 0 {
		b.act.label = label
	} else if len(w.GetChanges()) > 0 {
		b.act.label = newLabel()
	}
}
