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
	after   *wire.Collection // describes the collection with the changes
	cleared bool             // none of the earlier items remains
	items   btree.Map[string, *wire.ItemChange]
}

// drafts holds the uncommitted changes to the collections of a State, by name.
type drafts struct {
	kept map[string]*draft // of the finished handlers
	own  map[string]*draft // of the running handler
}

// findCollection returns the collection with a name, or nil.
func findCollection(all []*wire.Collection, name string) *wire.Collection {
	if i := slices.IndexFunc(all, func(l *wire.Collection) bool { return l.GetName() == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// describe describes a collection with all changes, or returns nil if there is none. The next change may modify the result.
func (d *drafts) describe(base State, name string) *wire.Collection {
	return describeAfter(base, name, d.own[name], d.kept[name])
}

// describeAfter is like describe for the first of the drafts that is not nil.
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

// describeAll is like describe for all collections, sorted by name.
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

// hidesCommitted reports whether a collection was cleared, or created, after the committed state.
func (d *drafts) hidesCommitted(name string) bool {
	return d.kept[name] != nil && d.kept[name].cleared || d.own[name] != nil && d.own[name].cleared
}

// over returns the items of a collection with all changes, given the committed items.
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

// edit returns the running handler's draft of a collection, which it creates if there is none.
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

// change records a change whose Replaced describes the item as the handler sees it. The Write describes the item as it
// was before the handler.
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

// ownChanges returns the changes of the running handler for its Write.
func (d *drafts) ownChanges() (changes []*wire.CollectionChange) {
	if len(d.own) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(d.own)) {
		dr := d.own[name]
		changes = append(
			changes,
			&wire.CollectionChange{Name: name, List: dr.after.List, Clear: dr.cleared, Last: dr.after.Last, Items: dr.items.Values()},
		)
	}
	return changes
}

// keep shows the changes of the running handler to later handlers.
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
