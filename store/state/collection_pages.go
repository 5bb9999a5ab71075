package state

import (
	"iter"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// Ordered reads one version of a session's keys, or of a collection's items. Its callers do not modify the values.
type Ordered interface {
	// Get returns the value at key, and whether there is one.
	Get(key string) ([]byte, bool)
	// Keys yields the keys that are not below from, in order, with their values.
	Keys(from string) iter.Seq2[string, []byte]
}

// Empty is an Ordered without keys.
type Empty struct{}

// Get implements Ordered.
func (Empty) Get(string) ([]byte, bool) { return nil, false }

// Keys implements Ordered.
func (Empty) Keys(string) iter.Seq2[string, []byte] { return func(func(string, []byte) bool) {} }

// ReadPage returns the items of the collection l that the request r selects, reading them from the given Ordered. The
// page is limited by r.Limit, wire.PageItemsMax and wire.PageBytesMax, but has at least one item if any is selected.
// The values are not copied.
func ReadPage(l *wire.Collection, from Ordered, r *wire.Read) *wire.Page {
	page, bytes := &wire.Page{}, 0
	for key, value := range selectItems(l, from, r) {
		bytes += len(key) + len(value)
		if n := len(page.Items); n > 0 && (n >= min(int(r.GetLimit()), wire.PageItemsMax) || bytes > wire.PageBytesMax) {
			page.More = true
			break
		}
		page.Items = append(page.Items, &wire.Change{Key: key, Value: value})
	}
	return page
}

func selectItems(l *wire.Collection, from Ordered, r *wire.Read) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		switch {
		case r.GetKey() != "":
			if value, ok := from.Get(r.GetKey()); ok {
				yield(r.GetKey(), value)
			}
		case r.GetReverse():
			selectBackwards(l, from, r, yield)
		default:
			start := max(r.GetPrefix(), r.GetAfter()+"\x00")
			if l.GetList() { // an engine on disk would step over the items that were trimmed
				start = max(start, wire.ListKey(l.First()))
			}
			for key, value := range from.Keys(start) {
				isPastEnd := r.GetBefore() != "" && key >= r.GetBefore()
				if !strings.HasPrefix(key, r.GetPrefix()) || isPastEnd || !yield(key, value) {
					return
				}
			}
		}
	}
}

// selectBackwards calls yield for the items of a list that r selects, from the last to the first. The engine has no
// descending scan, but the items of a list are numbered without gaps, so each can be read by its number.
func selectBackwards(l *wire.Collection, from Ordered, r *wire.Read, yield func(string, []byte) bool) {
	n := l.GetLast()
	if r.GetBefore() != "" {
		n = min(n, max(wire.ListNumber(r.GetBefore()), 1)-1)
	}
	for after := max(l.First()-1, wire.ListNumber(r.GetAfter())); n > after; n-- {
		key := wire.ListKey(n)
		if value, ok := from.Get(key); !ok || !yield(key, value) {
			return
		}
	}
}
