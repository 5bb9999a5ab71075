package state

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// A collection is a list or a map of a session. The session's main row (Session) describes the collection, and holds
// the table.Space with its items. No command reads an item, because that could be a read from disk. Instead each change
// states the size and the hash of the value that it replaces. The owner has read that value, and the store refuses the
// Write if the session has changed since (R1).

// ItemsID is the id of the table of items.
const ItemsID = 120

// items holds the items of all collections. The encoding of an item is its value.
var items = table.Declare(&table.Table[entry]{
	ID: ItemsID, Name: "items", InSpace: true,
	Key: func(k table.Key, e *entry) table.Key { return k.Tail(e.key) },
	Code: func(e *entry, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			e.key = string(key)
		}
		c.Rest(&e.value)
	},
	Charge: (*entry).size,
})

// collection describes one list or map of a session, as part of the Session row, and holds the space with its items.
// count is the number of items. last is the number of the last item that was appended to a list.
type collection struct {
	name        string
	isList      bool
	count, last uint64
	items       table.Space
	// reader is the identity of the client of a stream's list. It is empty for the opener and for an anonymous client.
	reader string
}

func (l *collection) code(c *table.Coder, session string) {
	c.String(&l.name)
	c.Bool(&l.isList)
	c.Uint(&l.count)
	c.Uint(&l.last)
	l.items.Code(c, session)
	c.String(&l.reader)
}

func (l *collection) describe() *wire.Collection {
	return &wire.Collection{Name: l.name, List: l.isList, Count: l.count, Last: l.last, Bytes: uint64(l.items.Bytes())}
}

func (s *Session) findCollection(name string) (int, bool) {
	return slices.BinarySearchFunc(s.collections, name, func(l collection, name string) int { return strings.Compare(l.name, name) })
}

func (s *Session) hasValidCollections() bool {
	for i, l := range s.collections {
		isOutOfOrder := i > 0 && l.name <= s.collections[i-1].name
		hasTooManyItems := l.isList && l.count > l.last
		if !wire.IsCollectionName(l.name) || isOutOfOrder || hasTooManyItems {
			return false
		}
	}
	return len(s.collections) <= wire.AllCollectionsMax
}

// Collection returns the kind and the size of the session's list or map with the given name, or nil if there is none.
func (s *Session) Collection(name string) *wire.Collection {
	if i, ok := s.findCollection(name); ok {
		return s.collections[i].describe()
	}
	return nil
}

// Collections returns the kind and the size of each of the session's lists and maps, sorted by name.
func (s *Session) Collections() (list []*wire.Collection) {
	for i := range s.collections {
		list = append(list, s.collections[i].describe())
	}
	return list
}

// CollectionCounts returns the number of the session's lists and maps. The first result counts all of them. The second
// omits the lists in which Baton stores the output of tasks and streams.
func (s *Session) CollectionCounts() (all, own int) {
	for _, l := range s.collections {
		if !wire.IsInternalList(l.name) {
			own++
		}
	}
	return len(s.collections), own
}

// ItemBytes returns the total size of the items in the session's lists and maps, each counted as EntryBytes does. Bytes
// includes this size.
func (s *Session) ItemBytes() (n int) {
	for i := range s.collections {
		n += s.collections[i].items.Bytes()
	}
	return n
}

// CollectionCharge returns the bytes that a list or map with the given name counts against the disk budget, in addition
// to its items.
func CollectionCharge(name string) int { return len(name) + wire.EntryOverheadBytes }

// ItemBytesMax returns the limit on the total size of the items in one session's lists and maps.
func (r *Reader) ItemBytesMax() uint64 {
	return cmp.Or(r.cluster.GetItemBytesMax(), wire.ItemBytesDefault)
}

// Replacing returns the size and the hash of an item's current value. A change that overwrites or deletes the item
// carries them, so that the store need not read the item.
func Replacing(value []byte) *wire.Replaced {
	return &wire.Replaced{Bytes: uint32(len(value)), Hash: table.HashValue(value)}
}

func replacedCharge(c *wire.ItemChange) int {
	return EntryBytes(c.GetKey(), nil) + int(c.GetReplaced().GetBytes())
}

// CountItemChange updates l.Count and l.Bytes for one item that is added, replaced or deleted.
func CountItemChange(l *wire.Collection, c *wire.ItemChange) {
	if c.GetReplaced() != nil {
		l.Count, l.Bytes = l.Count-1, l.Bytes-uint64(replacedCharge(c))
	}
	if !c.GetDelete() {
		l.Count, l.Bytes = l.Count+1, l.Bytes+uint64(EntryBytes(c.GetKey(), c.GetValue()))
	}
}

// Exists reports whether a session keeps the collection that l describes. A map exists while it has items. A list
// also exists without items, so that its numbers continue.
func Exists(l *wire.Collection) bool { return l.GetCount() > 0 || l.GetLast() > 0 }

// CollectionAfter computes the description that a list or map has after a change, without applying the change. old is
// the description before, or nil for a new collection. The result is nil if the collection no longer exists.
func CollectionAfter(old *wire.Collection, c *wire.CollectionChange) *wire.Collection {
	l := &wire.Collection{Name: c.GetName(), List: c.GetList(), Last: c.GetLast()}
	if !c.GetClear() {
		l.Count, l.Bytes = old.GetCount(), old.GetBytes()
	}
	for _, item := range c.GetItems() {
		CountItemChange(l, item)
	}
	if !Exists(l) {
		return nil
	}
	return l
}

// CollectionsAfter computes the descriptions that a session's lists and maps have after the given changes. The first
// argument has the descriptions before, and is not modified. Both it and the result are sorted by name.
func CollectionsAfter(all []*wire.Collection, changes []*wire.CollectionChange) []*wire.Collection {
	all = slices.Clone(all)
	for _, c := range changes {
		var old *wire.Collection
		compareName := func(l *wire.Collection, name string) int { return strings.Compare(l.GetName(), name) }
		i, found := slices.BinarySearchFunc(all, c.GetName(), compareName)
		if found {
			old = all[i]
			all = slices.Delete(all, i, i+1)
		}
		if l := CollectionAfter(old, c); l != nil {
			all = slices.Insert(all, i, l)
		}
	}
	return all
}

// ChangeCollection applies a change to one of the session's lists or maps, and creates or removes the collection as
// needed. The caller has validated the change. The cost does not depend on the size of the collection.
func (tx *Tx) ChangeCollection(s *Session, c *wire.CollectionChange) {
	after := CollectionAfter(s.Collection(c.GetName()), c)
	i, found := s.findCollection(c.GetName())
	if !found {
		s.collections = slices.Insert(s.collections, i, collection{name: c.GetName()})
	}
	l := &s.collections[i]
	if wire.IsStreamList(l.name) {
		if !found {
			l.reader = tx.findReader(s, l.name)
		}
		tx.countUnread(s, l, int(after.GetBytes())-l.items.Bytes())
	}
	if c.GetClear() || after == nil {
		l.items.Drop(tx)
	}
	if after == nil {
		s.collections = slices.Delete(s.collections, i, i+1)
		return
	}
	l.isList, l.count, l.last = after.List, after.Count, after.Last
	for _, item := range c.GetItems() {
		var former *table.Former
		if r := item.GetReplaced(); r != nil {
			former = &table.Former{ValueHash: r.GetHash(), Charge: replacedCharge(item)}
		}
		e := (&entry{item.GetKey(), item.GetValue()})
		if item.GetDelete() {
			items.In(&l.items).DeleteBlind(tx, e, former)
		} else {
			items.In(&l.items).PutBlind(tx, e, former)
		}
	}
	tx.noteChangedRows(s.ID, &l.items, ItemsID, c.GetItems())
}

// Items returns the items of a collection. There are none if the session has no collection of that name.
func (v *SessionView) Items(name string) Ordered {
	i, ok := v.findCollection(name)
	if !ok {
		return Empty{}
	}
	return storedEntries{items.In(&v.collections[i].items), v.tables}
}

// storedEntries reads the keys of a session, or the items of a collection. It implements Ordered.
type storedEntries struct {
	rows table.Rows[entry]
	from table.Readable
}

func (s storedEntries) Get(key string) ([]byte, bool) {
	e := s.rows.Get(s.from, table.Key(key))
	if e == nil {
		return nil, false
	}
	return e.value, true
}

func (s storedEntries) Keys(from string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for e := range s.rows.Scan(s.from, table.Range{From: table.Key(from)}) {
			if !yield(e.key, e.value) {
				return
			}
		}
	}
}
