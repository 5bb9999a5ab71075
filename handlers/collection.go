package handlers

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/codec"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/worker/handler"
)

// PageLimit is the most items that a page holds. A page also ends before its items exceed 512 KiB, unless that is its
// first item.
const PageLimit = wire.PageItemsMax

// TypedList is a list of a session, with the type of its items; see [List].
type TypedList[T any] struct{ c collection[T] }

// List declares a list: a collection whose items are numbered from 1. It grows at its end, and shrinks at its start.
//
// A collection holds what is too large for keys. It is changed by the item and read in pages, so no call costs its size.
// Its changes commit together with the handler's other changes and its reply. A session has up to 32 collections, with
// 1 GiB of items unless an operator has changed that limit; beyond that a call fails with [baton.CodeCollectionsFull].
//
// An item is JSON of up to 1008 KiB. If T is []byte, it is the bytes themselves. One run of a handler changes up to 4096
// items, and reads up to 16,384 items or 16 MiB; beyond that the methods fail with [baton.CodeTooManyItems]. A method that
// fails changes nothing.
//
// name has 1 to 64 letters, digits, and any of "_.-". List panics if it is invalid.
func List[T any](name string) TypedList[T] { return TypedList[T]{newCollection[T](name, true)} }

// WithCodec returns the list with another encoding, such as [baton.Protobuf].
func (l TypedList[T]) WithCodec(c baton.Codec) TypedList[T] {
	l.c.codec = c
	return l
}

// Append adds v to the end of the list, and returns its number. It reads no item.
func (l TypedList[T]) Append(tx *Tx, v T) (int64, error) {
	value, err := l.c.encode(tx, "", v)
	if err != nil {
		return 0, err
	}
	n, err := tx.tx.Append(l.c.id.Name, value)
	return int64(n), err
}

func listKey(n int64) string { return wire.ListKey(uint64(max(n, 0))) }

// Get returns the item with the number n, and whether the list has it.
func (l TypedList[T]) Get(from Source, n int64) (v T, ok bool, err error) {
	return l.c.get(from, listKey(n))
}

// Set replaces the item with the number n. It fails with [baton.CodeBadKey] if the list has no such item.
// It keeps unknown fields like [TypedKey.Set].
func (l TypedList[T]) Set(tx *Tx, n int64, v T) error { return l.c.set(tx, listKey(n), v) }

// Len returns the number of items. It reads no item.
func (l TypedList[T]) Len(from Source) (int64, error) { return l.c.count(from) }

// Last returns the number of the last item that was appended, or 0. It reads no item.
func (l TypedList[T]) Last(from Source) (int64, error) {
	size, err := l.c.describe(from)
	return int64(size.GetLast()), err
}

// Trim removes the items with numbers up to n. The other items keep their numbers. One call removes up to 1000 items,
// and stops once they have 4 MiB; more reports whether items up to n remain.
func (l TypedList[T]) Trim(tx *Tx, n int64) (more bool, err error) {
	return tx.tx.Trim(l.c.id.Name, uint64(max(n, 0)))
}

// Clear removes all items, however many there are. The next item gets the number 1.
func (l TypedList[T]) Clear(tx *Tx) error { return tx.tx.Clear(l.c.id.Name) }

// Span selects items of a list. The zero value selects its first page.
type Span struct {
	After   int64 // only higher numbers
	Before  int64 // only lower numbers, unless it is 0
	Limit   int   // the most items to return; 0 stands for [PageLimit]
	Reverse bool  // begin with the highest number
}

// ListItem is an item of a list.
type ListItem[T any] struct {
	Number int64 `json:"number"`
	Value  T     `json:"value"`
}

// ListPage is a part of a list. If More is set, pass the number of its last item as [Span.After] to get the next page,
// or as [Span.Before] in reverse.
type ListPage[T any] struct {
	Items []ListItem[T] `json:"items"`
	More  bool          `json:"more"`
}

// Values returns the values of the page's items.
func (p ListPage[T]) Values() []T {
	values := make([]T, len(p.Items))
	for i, item := range p.Items {
		values[i] = item.Value
	}
	return values
}

// Read returns a page of the items that s selects.
func (l TypedList[T]) Read(from Source, s Span) (ListPage[T], error) {
	r := &wire.Read{After: listKey(s.After), Reverse: s.Reverse}
	if s.Before != 0 {
		r.Before = listKey(s.Before)
	}
	items := []ListItem[T]{}
	more, err := l.c.read(from, r, s.Limit, func(key string, v T) { items = append(items, ListItem[T]{int64(wire.ListNumber(key)), v}) })
	if err != nil {
		return ListPage[T]{}, err
	}
	return ListPage[T]{items, more}, nil
}

// TypedMap is a map of a session, with the type of its items; see [Map].
type TypedMap[T any] struct{ c collection[T] }

// Map declares a map: a collection whose items are ordered by the bytes of their keys. A key has 1 to 1024 bytes of
// UTF-8. See [List] for name, and for the rules of all collections.
func Map[T any](name string) TypedMap[T] { return TypedMap[T]{newCollection[T](name, false)} }

// WithCodec returns the map with another encoding, such as [baton.Protobuf].
func (m TypedMap[T]) WithCodec(c baton.Codec) TypedMap[T] {
	m.c.codec = c
	return m
}

// Get returns the item with a key, and whether the map has it.
func (m TypedMap[T]) Get(from Source, key string) (v T, ok bool, err error) {
	return m.c.get(from, key)
}

// Set adds or replaces the item with a key. It keeps unknown fields like [TypedKey.Set]. The former item counts towards
// what the handler may read.
func (m TypedMap[T]) Set(tx *Tx, key string, v T) error { return m.c.set(tx, key, v) }

// Delete removes the item with a key, and reports whether the map had it.
func (m TypedMap[T]) Delete(tx *Tx, key string) (bool, error) {
	return tx.tx.DeleteItem(m.c.id.Name, key)
}

// Len returns the number of items. It reads no item.
func (m TypedMap[T]) Len(from Source) (int64, error) { return m.c.count(from) }

// Clear removes all items, however many there are.
func (m TypedMap[T]) Clear(tx *Tx) error { return tx.tx.Clear(m.c.id.Name) }

// Range selects items of a map. The zero value selects its first page.
type Range struct {
	Prefix string // only keys that begin with it
	After  string // only greater keys
	Limit  int    // the most items to return; 0 stands for [PageLimit]
}

// MapItem is an item of a map.
type MapItem[T any] struct {
	Key   string `json:"key"`
	Value T      `json:"value"`
}

// MapPage is a part of a map. If More is set, pass the key of its last item as [Range.After] to get the next page.
type MapPage[T any] struct {
	Items []MapItem[T] `json:"items"`
	More  bool         `json:"more"`
}

// Read returns a page of the items that r selects.
func (m TypedMap[T]) Read(from Source, r Range) (MapPage[T], error) {
	items := []MapItem[T]{}
	more, err := m.c.read(
		from,
		&wire.Read{Prefix: r.Prefix, After: r.After},
		r.Limit,
		func(key string, v T) { items = append(items, MapItem[T]{key, v}) },
	)
	if err != nil {
		return MapPage[T]{}, err
	}
	return MapPage[T]{items, more}, nil
}

// collection is what lists and maps have in common.
type collection[T any] struct {
	id    handler.CollectionID
	codec baton.Codec // nil if T is []byte, and the values are stored as they are
}

func newCollection[T any](name string, isList bool) collection[T] {
	topic.MustBeName("collection", name)
	c := collection[T]{id: handler.CollectionID{Name: name, IsList: isList}}
	if _, isBytes := any(new(T)).(*[]byte); !isBytes {
		c.codec = baton.JSON
	}
	return c
}

// encode encodes the item with a key, which is "" for an item that is appended.
func (c collection[T]) encode(tx *Tx, key string, v T) ([]byte, error) {
	if c.codec == nil {
		tx.partial.forget(place{c.id, key})
		tx.partial.noteWrite(nil, any(v).([]byte))
		return any(v).([]byte), nil
	}
	return encodeAt(tx, place{c.id, key}, c.codec, v, "item", c.id.Name)
}

func (c collection[T]) decode(from Source, key string, value []byte) (T, error) {
	value = bytes.Clone(value)
	if c.codec == nil { // the session keeps the original
		return any(value).(T), nil
	}
	noteRead[T](from, place{c.id, key}, c.codec, value)
	return codec.Decode[T](c.codec, value, "item", c.id.Name)
}

func (c collection[T]) set(tx *Tx, key string, v T) error {
	value, err := c.encode(tx, key, v)
	if err != nil {
		return err
	}
	return tx.tx.SetItem(c.id, key, value)
}

// readOne returns the value that a read of one key selects.
func readOne(from Source, r *wire.Read) ([]byte, bool, error) {
	page, err := from.reader().Read(r)
	if err != nil || len(page.GetItems()) == 0 {
		return nil, false, err
	}
	return page.Items[0].GetValue(), true, nil
}

func (c collection[T]) get(from Source, key string) (v T, ok bool, err error) {
	if !handler.IsKey(key) {
		return v, false, nil
	}
	value, ok, err := readOne(from, &wire.Read{Collection: c.id.Name, List: c.id.IsList, Key: key})
	if ok {
		v, err = c.decode(from, key, value)
	}
	return v, ok, err
}

// read completes r, and calls add for each item of its page.
func (c collection[T]) read(from Source, r *wire.Read, limit int, add func(key string, v T)) (more bool, err error) {
	if limit < 0 {
		return false, wire.Errorf(wire.Code_BAD_REQUEST, "the limit of a page must not be negative")
	}
	r.Collection, r.List, r.Limit = c.id.Name, c.id.IsList, uint32(min(cmp.Or(limit, PageLimit), PageLimit))
	page, err := from.reader().Read(r)
	if err != nil {
		return false, err
	}
	for _, item := range page.GetItems() {
		v, err := c.decode(from, item.GetKey(), item.GetValue())
		if err != nil {
			return false, err
		}
		add(item.GetKey(), v)
	}
	return page.GetMore(), nil
}

// describe returns nil if the session does not have the collection.
func (c collection[T]) describe(from Source) (*wire.Collection, error) {
	page, err := from.reader().Read(&wire.Read{Collection: c.id.Name, List: c.id.IsList})
	all := page.GetCollections()
	if i := slices.IndexFunc(all, func(l *wire.Collection) bool { return l.GetName() == c.id.Name }); i >= 0 && err == nil {
		return all[i], nil
	}
	return nil, err
}

func (c collection[T]) count(from Source) (int64, error) {
	size, err := c.describe(from)
	return int64(size.GetCount()), err
}
