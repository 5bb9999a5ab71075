package handler

import (
	"maps"
	"slices"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// draft holds the uncommitted changes of one collection.
type draft struct {
	after   *wire.Collection // the collection's description, such as its count, after the changes
	cleared bool             // the collection was cleared or newly created, so no earlier item remains
	items   btree.Map[string, *wire.ItemChange]
}

// drafts holds the uncommitted changes that the handlers of one batch have made to a session's collections. Both maps
// are keyed by the collection's name.
type drafts struct {
	kept map[string]*draft // the changes of the handlers that have finished successfully
	own  map[string]*draft // the changes of the running handler
}

// findCollection returns the collection with a name, or nil.
func findCollection(all []*wire.Collection, name string) *wire.Collection {
	if i := slices.IndexFunc(all, func(l *wire.Collection) bool { return l.GetName() == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// describe returns the description of a collection after all uncommitted changes, or nil if the collection does not
// exist then. The result is not a copy: the next change of the collection may modify it.
func (d *drafts) describe(base State, name string) *wire.Collection {
	return describeAfter(base, name, d.own[name], d.kept[name])
}

// describeAfter returns the description of a collection according to the first draft in latestFirst that is not nil, or
// according to the committed state if all are nil. It returns nil if the collection does not exist.
func describeAfter(base State, name string, latestFirst ...*draft) *wire.Collection {
	for _, dr := range latestFirst {
		switch {
		case dr == nil:
		case state.Exists(dr.after):
			return dr.after
		default:
			return nil
		}
	}
	return findCollection(base.Collections(), name)
}

// describeAll returns the descriptions of all collections after all uncommitted changes, sorted by name. The
// descriptions are not copies.
func (d *drafts) describeAll(base State) (all []*wire.Collection) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(d.kept)), maps.Keys(d.own))
	for _, l := range base.Collections() {
		names = append(names, l.GetName())
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if l := d.describe(base, name); l != nil {
			all = append(all, l)
		}
	}
	return all
}

// hidesCommitted reports whether an uncommitted change has cleared or created the collection, so that none of its
// committed items is visible.
func (d *drafts) hidesCommitted(name string) bool {
	isCleared := func(dr *draft) bool { return dr != nil && dr.cleared }
	return isCleared(d.kept[name]) || isCleared(d.own[name])
}

// over returns a view of a collection's items in which the uncommitted changes lie on top of the given committed items.
func (d *drafts) over(name string, items state.Ordered) state.Ordered {
	for _, dr := range [...]*draft{d.kept[name], d.own[name]} {
		if dr == nil {
			continue
		}
		if dr.cleared {
			items = state.Empty{}
		}
		items = Layered[*wire.ItemChange]{&dr.items, items}
	}
	return items
}

// edit returns the record of the running handler's changes to a collection, and creates that record at the first
// change.
func (d *drafts) edit(base State, id CollectionID) *draft {
	l := d.describe(base, id.Name)
	switch {
	case l == nil:
		return d.setOwn(&draft{after: &wire.Collection{Name: id.Name, List: id.IsList}, cleared: true})
	case d.own[id.Name] == nil:
		return d.setOwn(&draft{after: cloneCollection(l)})
	}
	return d.own[id.Name]
}

func cloneCollection(l *wire.Collection) *wire.Collection {
	return &wire.Collection{Name: l.GetName(), List: l.GetList(), Count: l.GetCount(), Last: l.GetLast(), Bytes: l.GetBytes()}
}

func (d *drafts) setOwn(dr *draft) *draft {
	if d.own == nil {
		d.own = map[string]*draft{}
	}
	d.own[dr.after.GetName()] = dr
	return dr
}

// remove removes a collection with all its items.
func (d *drafts) remove(base State, name string) {
	if describeAfter(base, name, d.kept[name]) == nil {
		delete(d.own, name) // the running handler has created it
	} else {
		d.setOwn(&draft{after: &wire.Collection{Name: name}, cleared: true})
	}
}

// change records the change of one item. On entry, c.Replaced describes the item's value as the running handler sees
// it. If the handler has changed the item before, change resets c.Replaced to the value from before the handler, which
// is what the Write must state. An item that the handler both adds and deletes leaves no change.
func (dr *draft) change(c *wire.ItemChange) {
	state.CountItemChange(dr.after, c)
	if earlier, ok := dr.items.Get(c.GetKey()); ok {
		c.Replaced = earlier.GetReplaced()
	}
	if c.GetDelete() && c.GetReplaced() == nil {
		dr.items.Delete(c.GetKey())
	} else {
		dr.items.Set(c.GetKey(), c)
	}
}

// ownChanges returns the running handler's changes of collections in the form that a wire.Write carries, sorted by
// name.
func (d *drafts) ownChanges() (changes []*wire.CollectionChange) {
	if len(d.own) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(d.own)) {
		dr := d.own[name]
		change := &wire.CollectionChange{Name: name, List: dr.after.List, Clear: dr.cleared, Last: dr.after.Last, Items: dr.items.Values()}
		changes = append(changes, change)
	}
	return changes
}

// keep merges the running handler's changes into the changes of the finished handlers, so that the later handlers of
// the batch see them.
func (d *drafts) keep() {
	if d.kept == nil {
		d.kept, d.own = d.own, nil
	}
	for name, dr := range d.own {
		kept := d.kept[name]
		if kept == nil || dr.cleared {
			d.kept[name] = dr
			continue
		}
		kept.after = dr.after
		dr.items.Scan(func(key string, c *wire.ItemChange) bool {
			kept.items.Set(key, c)
			return true
		})
	}
	d.own = nil
}
