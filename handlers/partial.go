package handlers

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/codec"
	"github.com/baton-cluster/baton/worker/handler"
)

// place is a key of the state, or an item of a collection.
type place struct {
	collection handler.CollectionID // zero for a key
	key        string
}

// partialReads keeps a handler from moving a stored struct without the fields that its build does not declare (P2).
type partialReads struct {
	mu    sync.Mutex
	found *partialValues // nil until the first such value is read
}

type partialValues struct {
	values map[place]*codec.Partial
	writes []codec.Write // since the first was read
}

// noteRead remembers a value that a handler has read as a T, if the value has fields that T does not declare.
func noteRead[T any](from Source, at place, c codec.Codec, value []byte) {
	tx, ok := from.(*Tx)
	if !ok || tx.isUpgrade {
		return
	}
	p := codec.FindPartial[T](c, value)
	if p == nil {
		return
	}
	r := &tx.partial
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.found == nil {
		r.found = &partialValues{values: map[place]*codec.Partial{}}
	}
	r.found.values[at] = cmp.Or(r.found.values[at], p)
}

// noteWrite is called with each value that the handler stores or sends.
func (r *partialReads) noteWrite(former, value []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.found != nil {
		r.found.writes = append(r.found.writes, codec.Write{Former: former, Value: bytes.Clone(value)})
	}
}

// forget is called when the handler replaces a value in a way that is meant to drop its unknown fields.
func (r *partialReads) forget(at place) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.found != nil {
		delete(r.found.values, at)
	}
}

// checkMoves runs after a handler. It fails if the handler may have moved a struct without its unknown fields.
func (tx *Tx) checkMoves() error {
	tx.partial.mu.Lock()
	defer tx.partial.mu.Unlock()
	r := tx.partial.found
	if r == nil || len(r.writes) == 0 {
		return nil
	}
	byName := func(a, b place) int {
		return cmp.Or(cmp.Compare(a.collection.Name, b.collection.Name), cmp.Compare(a.key, b.key))
	}
	for _, at := range slices.SortedFunc(maps.Keys(r.values), byName) {
		present, err := tx.storedAt(at)
		if err != nil {
			return err
		}
		role, name := "item", at.collection.Name
		if name == "" {
			role, name = "value", at.key
		}
		if err := r.values[at].CheckMoves(present, r.writes, role, name); err != nil {
			return err
		}
	}
	return nil
}

// storedAt returns nil for a missing value. The read does not count against the handler's limits.
func (tx *Tx) storedAt(at place) ([]byte, error) {
	if at.collection.Name == "" {
		value, _ := tx.Get(at.key)
		return value, nil
	}
	if !handler.IsKey(at.key) {
		return nil, nil
	}
	page, err := tx.view().Unbounded().Read(&wire.Read{Collection: at.collection.Name, List: at.collection.IsList, Key: at.key})
	if err != nil || len(page.GetItems()) == 0 {
		return nil, err
	}
	return page.Items[0].GetValue(), nil
}

// encodeAt encodes the new value of a place, with the stored fields that T does not declare.
func encodeAt[T any](tx *Tx, at place, c codec.Codec, v T, role, name string) ([]byte, error) {
	var former []byte
	value, err := codec.EncodeOver(c, v, func() (_ []byte, err error) {
		if !tx.isUpgrade {
			former, err = tx.storedAt(at)
		}
		return former, err
	}, role, name)
	if err != nil {
		return nil, err
	}
	if !codec.KeepsUnknown[T](c) {
		tx.partial.forget(at)
	}
	tx.partial.noteWrite(former, value)
	return value, nil
}
