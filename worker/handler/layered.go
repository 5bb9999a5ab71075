package handler

import (
	"iter"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/store/state"
)

// Change sets or deletes a key or an item.
type Change interface {
	GetValue() []byte
	GetDelete() bool
}

// Layered is a read-only view of keys or items in which a set of changes overrides the older data. It implements
// state.Ordered.
type Layered[C Change] struct {
	Changes *btree.Map[string, C] // the changes, by the key that each sets or deletes
	Older   state.Ordered
}

// Get implements state.Ordered.
func (l Layered[C]) Get(key string) ([]byte, bool) {
	if c, ok := l.Changes.Get(key); ok {
		return c.GetValue(), !c.GetDelete()
	}
	return l.Older.Get(key)
}

// Keys implements state.Ordered.
func (l Layered[C]) Keys(from string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		changes := l.Changes.Iter()
		more := changes.Seek(from)
		yieldChange := func() bool {
			key, c := changes.Key(), changes.Value()
			more = changes.Next()
			return c.GetDelete() || yield(key, c.GetValue())
		}
		for key, value := range l.Older.Keys(from) {
			changed := false
			for more && changes.Key() <= key {
				changed = changes.Key() == key
				if !yieldChange() {
					return
				}
			}
			if !changed && !yield(key, value) {
				return
			}
		}
		for more && yieldChange() {
		}
	}
}
