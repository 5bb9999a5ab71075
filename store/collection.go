package store

import (
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// planCollections checks a Write's changes to the session's collections (its lists and maps), and adds the bytes by
// which they grow to the plan. It returns OK, or the code that refuses the Write.
func (p *writePlan) planCollections(tx *state.Tx, s *state.Session, changes []*wire.CollectionChange) wire.Code {
	if len(changes) > 0 && tx.WaitsForCopy(s.ID) {
		return wire.Code_RETRY
	}
	all, own := s.CollectionCounts()
	changed := 0
	for i, c := range changes {
		old := s.Collection(c.GetName())
		if changed += len(c.GetItems()); changed > wire.ItemChangesMax || len(changes) > 2*wire.AllCollectionsMax {
			return wire.Code_TOO_MANY_ITEMS
		}
		if code := checkItems(c); code != wire.Code_OK {
			return code
		}
		after := state.CollectionAfter(old, c)
		if i > 0 && c.GetName() <= changes[i-1].GetName() || !isValidChange(old, after, c) {
			return wire.Code_BAD_REQUEST
		}
		grown := int(after.GetBytes()) - int(old.GetBytes())
		p.itemBytes += grown
		if wire.IsStreamList(c.GetName()) {
			p.unread += grown
		} else {
			p.stored += grown
		}
		added := 0
		switch {
		case old == nil && after != nil:
			added = 1
		case old != nil && after == nil:
			added = -1
		}
		all, p.grown = all+added, p.grown+added*state.CollectionCharge(c.GetName())
		if !wire.IsInternalList(c.GetName()) {
			own += added
		}
	}
	areTooMany := own > wire.CollectionsMax || all > wire.AllCollectionsMax
	growTooLarge := p.itemBytes > 0 && uint64(s.ItemBytes()+p.itemBytes) > tx.ItemBytesMax()
	if areTooMany || growTooLarge {
		return wire.Code_COLLECTIONS_FULL
	}
	p.grown += p.itemBytes
	return wire.Code_OK
}

// checkItems validates the changes of one collection's items without reference to the state.
func checkItems(change *wire.CollectionChange) wire.Code {
	items, bytesMax := change.GetItems(), wire.ValueBytesMax
	if wire.IsOutputList(change.GetName()) || wire.IsJournal(change.GetName()) {
		bytesMax = wire.OutputBytesMax
	}
	for i, c := range items {
		switch {
		case c.GetKey() == "" || len(c.GetKey()) > wire.KeyBytesMax:
			return wire.Code_BAD_KEY
		case max(len(c.GetValue()), int(c.GetReplaced().GetBytes())) > bytesMax:
			return wire.Code_VALUE_TOO_LARGE
		case i > 0 && c.GetKey() <= items[i-1].GetKey(), c.GetDelete() && c.GetReplaced() == nil, c.GetPush() != 0, c.GetShared() != 0:
			return wire.Code_BAD_REQUEST
		}
	}
	return wire.Code_OK
}

// isValidChange reports whether the change c of a list or a map is consistent with the collection's summary: its kind,
// its number of items and its bytes. The store does not read the items themselves. The parameters old and after are the
// summaries before and after the change, and are nil if the collection does not exist then.
func isValidChange(old, after *wire.Collection, c *wire.CollectionChange) bool {
	if c.GetClear() {
		old = nil
	}
	var replaced uint64
	for _, item := range c.GetItems() {
		if item.GetReplaced() != nil {
			replaced++
		}
	}
	switch {
	case !wire.IsCollectionName(c.GetName()), old != nil && old.GetList() != c.GetList():
		return false
	case replaced > old.GetCount(), after.GetBytes() > math.MaxInt64, after.GetCount() == 0 && after.GetBytes() != 0:
		return false
	case c.GetList():
		return keepsListWhole(old, after, c)
	}
	return c.GetLast() == 0
}

// keepsListWhole reports whether the items of a list still have consecutive numbers after the change c. So c may
// replace items, but may delete items only at the start of the list, and add items only at its end. The parameters old
// and after describe the list before and after the change.
func keepsListWhole(old, after *wire.Collection, c *wire.CollectionChange) bool {
	if after.GetLast() < old.GetLast() || after.GetLast() > wire.ListNumberMax || after.GetCount() > after.GetLast() ||
		after.First() < old.First() {
		return false
	}
	toDelete := min(after.First(), old.GetLast()+1) - old.First()
	for _, item := range c.GetItems() {
		n := wire.ListNumber(item.GetKey())
		if n < old.First() || n > after.GetLast() || item.GetDelete() != (n < after.First()) ||
			(item.GetReplaced() != nil) != (n <= old.GetLast()) {
			return false
		}
		if item.GetDelete() {
			toDelete--
		}
	}
	return toDelete == 0
}

// setsItems reports whether any of the changes adds or replaces an item.
func setsItems(changes []*wire.CollectionChange) bool {
	for _, c := range changes {
		for _, item := range c.GetItems() {
			if !item.GetDelete() {
				return true
			}
		}
	}
	return false
}
