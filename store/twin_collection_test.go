package store

import (
	"cmp"
	"maps"
	"slices"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

type twinCollection struct {
	firstEpoch uint64
	name       string
}

// changeCollections applies a Write to the descriptions in r, unless it refuses the Write. It returns the items of the
// changed collections. It counts the items themselves, and ignores how the Write describes the replaced ones.
func (w *twin) changeCollections(
	r *wire.SessionRow,
	c *wire.Write,
) (changed map[twinCollection]map[string][]byte, onlyDeletes bool, why wire.Code) {
	changed, onlyDeletes = map[twinCollection]map[string][]byte{}, true
	list := slices.Clone(r.Collections)
	for _, change := range c.Collections {
		id, items := twinCollection{r.FirstEpoch, change.Name}, map[string][]byte{}
		if i := slices.IndexFunc(list, func(l *wire.Collection) bool { return l.Name == change.Name }); i >= 0 {
			if !change.Clear && list[i].List != change.List {
				return nil, false, wire.Code_BAD_REQUEST
			}
			list = slices.Delete(list, i, i+1)
			if !change.Clear {
				maps.Copy(items, w.items[id])
			}
		}
		for _, item := range change.Items {
			items[item.Key], onlyDeletes = item.Value, onlyDeletes && item.Delete
			if item.Delete {
				delete(items, item.Key)
			}
		}
		l := &wire.Collection{Name: change.Name, List: change.List, Count: uint64(len(items)), Last: change.Last}
		for key, value := range items {
			l.Bytes += uint64(len(key) + len(value) + 64)
			if n := wire.ListNumber(key); l.List && (n > l.Last || n+l.Count <= l.Last) {
				return nil, false, wire.Code_BAD_REQUEST
			}
		}
		changed[id] = items
		if l.Count+l.Last > 0 {
			list = append(list, l)
		}
	}
	total := func(list []*wire.Collection) (n uint64) {
		for _, l := range list {
			n += l.Bytes
		}
		return n
	}
	if total(list) > max(total(r.Collections), cmp.Or(w.cluster.ItemBytesMax, 1<<30)) {
		return nil, false, wire.Code_COLLECTIONS_FULL
	}
	r.Collections = slices.SortedFunc(slices.Values(list), func(a, b *wire.Collection) int { return cmp.Compare(a.Name, b.Name) })
	return changed, onlyDeletes, wire.Code_OK
}

// collectionChanges draws changes of the list "l" and the map "m".
func (g *generator) collectionChanges(r *wire.SessionRow) (changes []*wire.CollectionChange) {
	for _, name := range []string{"l", "m"} {
		if g.number("changes "+name, 1) == 0 {
			continue
		}
		c, items := &wire.CollectionChange{
			Name:  name,
			List:  name == "l",
			Clear: g.rarely("clear"),
		}, g.twin.items[twinCollection{r.FirstEpoch, name}]
		var old *wire.Collection
		if i := slices.IndexFunc(r.Collections, func(l *wire.Collection) bool { return l.Name == name }); i >= 0 && !c.Clear {
			old = r.Collections[i]
		} else {
			items = nil
		}
		change := func(key string, deletes bool) {
			item := &wire.ItemChange{Key: key, Delete: deletes}
			if value, ok := items[key]; ok {
				item.Replaced = state.Replacing(value)
			}
			if !deletes {
				item.Value = []byte(g.pick("item", "", "x", "\x00\x00", "yyyyyyyyyyyyyyyyyyyyyy"))
			}
			if !deletes || item.Replaced != nil {
				c.Items = append(c.Items, item)
			}
		}
		if c.List {
			c.Last = old.GetLast() + g.number("appends", 3)
			first := min(old.First()+max(g.number("trims", 5), 2)-2, c.Last+1)
			for n := old.First(); n <= c.Last; n++ {
				if n < first || n > old.GetLast() || g.number("replaces", 3) == 0 {
					change(wire.ListKey(n), n < first)
				}
			}
			if len(c.Items) > 0 && old.GetCount() > 0 && first == old.First() && g.rarely("leaves a gap") {
				c.Last++
			}
		} else {
			for _, key := range []string{"a", "b", "c"} {
				if op := g.number("operation", 2); op > 0 {
					change(key, op == 2)
				}
			}
		}
		changes = append(changes, c)
	}
	return changes
}

func (g *generator) compareItems() {
	view := g.s.View()
	defer view.Close()
	for id, r := range g.twin.sessions {
		for _, name := range []string{"l", "m"} {
			got := maps.Collect(view.Session(id).Items(name).Keys(""))
			if diff := gocmp.Diff(g.twin.items[twinCollection{r.FirstEpoch, name}], got, cmpopts.EquateEmpty()); diff != "" {
				g.t.Fatalf("items of %s in %s (- twin, + store):\n%s", name, id, diff)
			}
		}
	}
}
