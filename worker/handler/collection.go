package handler

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// trimBytesMax bounds the bytes of the items that one call of Tx.Trim removes. The bound is needed because Trim reads
// each item that it removes.
const trimBytesMax = 4 << 20

var (
	errTooManyChanges = wire.Errorf(
		wire.Code_TOO_MANY_ITEMS,
		"a handler changes at most %d items: continue in another call",
		wire.ItemChangesMax,
	)
	errTooManyCollections = wire.Errorf(
		wire.Code_COLLECTIONS_FULL,
		"a session has at most %d collections: clear one first",
		wire.CollectionsMax,
	)
)

// CollectionID names a collection of a session, and says whether the handler expects a list or a map.
type CollectionID struct {
	Name   string
	IsList bool
}

// check compares id with l, the session's collection of that name, which is nil if there is none. It fails with
// BAD_REQUEST if one is a list and the other a map, and with BAD_KEY if the name is not valid for a new collection.
func (id CollectionID) check(l *wire.Collection) error {
	switch {
	case l == nil && !wire.IsCollectionName(id.Name):
		return wire.Errorf(
			wire.Code_BAD_KEY,
			"the name of a collection has 1 to %d letters, digits, or any of _.-",
			wire.CollectionNameBytesMax,
		)
	case l != nil && l.GetList() && !id.IsList:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the collection %q is a list, not a map: clear it, or use another name", id.Name)
	case l != nil && !l.GetList() && id.IsList:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the collection %q is a map, not a list: clear it, or use another name", id.Name)
	}
	return nil
}

// withItems calls f with a collection's description and items, including the uncommitted changes of this and earlier
// handlers. The description l is nil if the collection does not exist. withItems holds tx.mu while f runs. It may first
// wait for the local replica, without the lock.
func (tx *Tx) withItems(id CollectionID, f func(l *wire.Collection, items state.Ordered) error) (err error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	o, committed := tx.over, state.Ordered(state.Empty{})
	if !tx.ended && !o.drafts.hidesCommitted(id.Name) && findCollection(o.base.Collections(), id.Name) != nil {
		tx.mu.Unlock() // Items may wait for the replica
		committed, err = o.base.Items(id.Name)
		tx.mu.Lock()
	}
	if tx.ended {
		return errEnded
	}
	l := o.drafts.describe(o.base, id.Name)
	if err == nil {
		err = id.check(l)
	}
	if err != nil {
		return err
	}
	return f(l, o.drafts.over(id.Name, committed))
}

// checkItemLimits returns an error if storing the value as an item would exceed a limit: the size of a value, the number
// or the bytes of the handler's changes, or the number of collections. l is the item's collection, or nil if the
// collection must be created. tx.mu is held.
func (tx *Tx) checkItemLimits(l *wire.Collection, value []byte) error {
	switch {
	case len(value) > wire.ValueBytesMax:
		return ErrValueTooLarge
	case tx.itemChanges >= wire.ItemChangesMax:
		return errTooManyChanges
	case tx.itemBytes+len(value) > EffectBytesMax:
		return errEffectsTooLarge
	case l == nil && len(slices.DeleteFunc(tx.over.drafts.describeAll(tx.over.base), isInternal)) >= wire.CollectionsMax:
		return errTooManyCollections
	}
	return nil
}

func isInternal(l *wire.Collection) bool { return wire.IsInternalList(l.GetName()) }

// changeItem records the handler's change of one item of a collection. The caller has checked the limits. tx.mu is
// held.
func (tx *Tx) changeItem(id CollectionID, c *wire.ItemChange) {
	tx.itemChanges, tx.itemBytes = tx.itemChanges+1, tx.itemBytes+len(c.GetValue())
	dr := tx.over.drafts.edit(tx.over.base, id)
	if id.IsList {
		dr.after.Last = max(dr.after.Last, wire.ListNumber(c.GetKey()))
	}
	dr.change(c)
	if !state.Exists(dr.after) {
		tx.over.drafts.remove(tx.over.base, id.Name)
	}
}

// Append adds an item to the end of a list, and returns its number. It reads no item. It fails with BAD_KEY,
// BAD_REQUEST, VALUE_TOO_LARGE, TOO_MANY_ITEMS or COLLECTIONS_FULL, and then changes nothing.
func (tx *Tx) Append(list string, value []byte) (uint64, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return 0, errEnded
	}
	id, l := CollectionID{list, true}, tx.over.drafts.describe(tx.over.base, list)
	if err := id.check(l); err != nil {
		return 0, err
	}
	if err := tx.checkItemLimits(l, value); err != nil {
		return 0, err
	}
	n := l.GetLast() + 1
	tx.changeItem(id, &wire.ItemChange{Key: wire.ListKey(n), Value: bytes.Clone(value)})
	return n, nil
}

// replacedAt returns the size and hash of the present value of the item with the given key, which a change of that item
// must state in its Write. It returns nil if there is no such item. The read counts against the handler's limits.
func (tx *Tx) replacedAt(l *wire.Collection, items state.Ordered, key string) (*wire.Replaced, error) {
	page, err := tx.reads.readPage(l, items, &wire.Read{Key: key})
	if len(page.GetItems()) == 0 {
		return nil, err
	}
	return state.Replacing(page.Items[0].Value), nil
}

// IsKey reports whether key may be the key of a session's state, or of an item.
func IsKey(key string) bool {
	return key != "" && len(key) <= wire.KeyBytesMax && utf8.ValidString(key)
}

// SetItem sets an item of a map, or replaces an item of a list. It reads the former value. It fails like Append and
// View.Read, and with BAD_KEY if a list has no such item.
func (tx *Tx) SetItem(id CollectionID, key string, value []byte) error {
	if !IsKey(key) {
		return ErrBadKey
	}
	return tx.withItems(id, func(l *wire.Collection, items state.Ordered) error {
		if err := tx.checkItemLimits(l, value); err != nil {
			return err
		}
		replaced, err := tx.replacedAt(l, items, key)
		switch {
		case err != nil:
			return err
		case id.IsList && replaced == nil:
			return wire.Errorf(wire.Code_BAD_KEY, "the list %q has no item %d: only an append adds items", id.Name, wire.ListNumber(key))
		}
		tx.changeItem(id, &wire.ItemChange{Key: key, Value: bytes.Clone(value), Replaced: replaced})
		return nil
	})
}

// DeleteItem removes an item of a map, and reports whether it was there. It fails like SetItem.
func (tx *Tx) DeleteItem(name, key string) (had bool, err error) {
	if !IsKey(key) {
		return false, ErrBadKey
	}
	id := CollectionID{Name: name}
	err = tx.withItems(id, func(l *wire.Collection, items state.Ordered) error {
		if tx.itemChanges >= wire.ItemChangesMax {
			return errTooManyChanges
		}
		replaced, err := tx.replacedAt(l, items, key)
		if had = replaced != nil; had {
			tx.changeItem(id, &wire.ItemChange{Key: key, Delete: true, Replaced: replaced})
		}
		return err
	})
	return had, err
}

// Trim removes the items of a list whose numbers are at most upTo. One call removes at most wire.PageItemsMax items,
// and stops once the removed values have reached trimBytesMax. The result more is true if items up to upTo remain. Trim
// fails like SetItem.
func (tx *Tx) Trim(list string, upTo uint64) (more bool, err error) {
	id := CollectionID{list, true}
	if all := tx.View().Collections(); upTo < findCollection(all, list).First() {
		return false, id.check(findCollection(all, list))
	}
	err = tx.withItems(id, func(l *wire.Collection, items state.Ordered) error {
		upTo = min(upTo, l.GetLast())
		count := min(upTo+1-min(l.First(), upTo+1), wire.PageItemsMax)
		if tx.itemChanges+int(count) > wire.ItemChangesMax {
			return errTooManyChanges
		}
		var deletes []*wire.ItemChange
		for size := 0; len(deletes) < int(count) && size < trimBytesMax; {
			r := &wire.Read{After: wire.ListKey(l.First() + uint64(len(deletes)) - 1), Limit: uint32(int(count) - len(deletes))}
			page, err := tx.reads.readPage(l, items, r)
			if err != nil {
				return err
			}
			if len(page.Items) == 0 {
				return wire.Errorf(wire.Code_INTERNAL, "the list %q lacks some of its items", list)
			}
			for _, item := range page.Items {
				deletes = append(deletes, &wire.ItemChange{Key: item.Key, Delete: true, Replaced: state.Replacing(item.Value)})
				size += len(item.Value)
			}
		}
		more = l.First()+uint64(len(deletes)) <= upTo
		for _, c := range deletes {
			tx.changeItem(id, c)
		}
		return nil
	})
	return more, err
}

// Clear removes a collection of either kind with all its items, in constant time. It reads no item.
func (tx *Tx) Clear(name string) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return errEnded
	}
	tx.over.drafts.remove(tx.over.base, name)
	return nil
}

// DiscardItems drops the handler's changes of collections, and resets its counts of changed and read items, so that the
// handler can be run again in the same transaction.
func (tx *Tx) DiscardItems() {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if !tx.ended {
		tx.over.drafts.own, tx.itemChanges, tx.itemBytes, tx.reads = nil, 0, 0, readBudget{}
	}
}
