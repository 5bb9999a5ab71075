package handler_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

var (
	theList = handler.CollectionID{Name: "l", IsList: true}
	theMap  = handler.CollectionID{Name: "m"}
)

// collections is a naive model of theList and theMap.
type collections struct {
	items map[handler.CollectionID]map[string]string
	last  uint64
}

func (m collections) clone() collections {
	items := map[handler.CollectionID]map[string]string{theList: {}, theMap: {}}
	for id := range items {
		maps.Copy(items[id], m.items[id])
	}
	return collections{items, m.last}
}

// change makes one random change, both in tx and in the model.
func (m *collections) change(t *rapid.T, tx *handler.Tx) {
	value, key := rapid.StringMatching("[xy]{0,3}").Draw(t, "value"), rapid.StringMatching("[ab]{1,2}").Draw(t, "key")
	n := rapid.Uint64Range(0, m.last+1).Draw(t, "number")
	var err error
	switch op := rapid.IntRange(0, 12).Draw(t, "operation"); {
	case op < 4:
		m.last++
		if n, err = tx.Append("l", []byte(value)); n != m.last {
			t.Fatalf("appended item %d, want %d", n, m.last)
		}
		m.items[theList][wire.ListKey(n)] = value
	case op < 6:
		err, m.items[theMap][key] = tx.SetItem(theMap, key, []byte(value)), value
	case op < 8:
		_, want := m.items[theMap][key]
		if had, err := tx.DeleteItem("m", key); had != want || err != nil {
			t.Fatalf("deleting %q: %v, %v", key, had, err)
		}
		delete(m.items[theMap], key)
	case op < 10:
		_, has := m.items[theList][wire.ListKey(n)]
		refused := tx.SetItem(theList, wire.ListKey(n), []byte(value))
		if has {
			err, m.items[theList][wire.ListKey(n)] = refused, value
		} else if wire.CodeOf(refused) != wire.Code_BAD_KEY {
			t.Fatalf("setting the missing item %d: %v", n, refused)
		}
	case op == 10:
		_, err = tx.Trim("l", n)
		maps.DeleteFunc(m.items[theList], func(key, _ string) bool { return wire.ListNumber(key) <= n })
	case op == 11:
		err, m.items[theList], m.last = tx.Clear("l"), map[string]string{}, 0
	default:
		err, m.items[theMap] = tx.Clear("m"), map[string]string{}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// compare makes a random read of each collection.
func (m collections) compare(t *rapid.T, v *handler.View) {
	number := rapid.Custom(func(t *rapid.T) string { return wire.ListKey(rapid.Uint64Range(0, m.last+2).Draw(t, "number")) })
	for _, r := range []*wire.Read{
		{Collection: "l", List: true, After: number.Draw(t, "after"), Before: rapid.OneOf(number, rapid.Just("")).Draw(t, "before"), Reverse: rapid.Bool().Draw(t, "reverse")},
		{Collection: "m", Prefix: rapid.StringMatching("[ab]?").Draw(t, "prefix"), After: rapid.StringMatching("[ab]{0,2}").Draw(t, "after")},
	} {
		items := m.items[handler.CollectionID{Name: r.Collection, IsList: r.List}]
		r.Limit = rapid.Uint32Range(1, 8).Draw(t, "limit")
		want := &wire.Page{}
		for _, key := range slices.Sorted(maps.Keys(items)) {
			if strings.HasPrefix(key, r.Prefix) && key > r.After && (r.Before == "" || key < r.Before) {
				want.Items = append(want.Items, &wire.Change{Key: key, Value: []byte(items[key])})
			}
		}
		if r.Reverse {
			slices.Reverse(want.Items)
		}
		if want.More = len(want.Items) > int(r.Limit); want.More {
			want.Items = want.Items[:r.Limit]
		}
		if got, err := v.Read(r); err != nil || !proto.Equal(got, want) {
			t.Fatalf("%v returned %v, %v; want %v", r, got, err, want)
		}
	}
	var want []*wire.Collection
	for _, l := range []*wire.Collection{{Name: "l", List: true, Last: m.last}, {Name: "m"}} {
		for key, value := range m.items[handler.CollectionID{Name: l.Name, IsList: l.List}] {
			l.Count, l.Bytes = l.Count+1, l.Bytes+uint64(state.EntryBytes(key, []byte(value)))
		}
		if l.Count+l.Last > 0 {
			want = append(want, l)
		}
	}
	if got := v.Collections(); !proto.Equal(&wire.Page{Collections: got}, &wire.Page{Collections: want}) {
		t.Fatalf("the collections are %v, want %v", got, want)
	}
}

// checkReplaced checks that a Write describes the items that it replaces in m. The store relies on that.
func (m collections) checkReplaced(t *rapid.T, w *wire.Write) {
	for _, c := range w.GetCollections() {
		for _, item := range c.GetItems() {
			var want *wire.Replaced
			if value, ok := m.items[handler.CollectionID{Name: c.Name, IsList: c.List}][item.Key]; ok && !c.Clear {
				want = state.Replacing([]byte(value))
			}
			if !proto.Equal(item.Replaced, want) || item.Delete && want == nil {
				t.Fatalf("%v should replace %v", item, want)
			}
		}
	}
}

func TestCollectionsEqualTheirModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s handlertest.Session
		kept := collections{}.clone()
		for range rapid.IntRange(1, 5).Draw(t, "batches") {
			var writes []*wire.Write
			over := newOverlay(&s)
			for range rapid.IntRange(1, 4).Draw(t, "handlers") {
				tx, own := over.Begin(handlertest.Request()), kept.clone()
				for range rapid.IntRange(0, 8).Draw(t, "changes") {
					own.change(t, tx)
					own.compare(t, tx.View())
				}
				if rapid.IntRange(0, 4).Draw(t, "fails") == 4 {
					tx.End()
					tx.Discard()
					continue
				}
				writes = append(writes, keep(t, tx))
				kept.checkReplaced(t, writes[len(writes)-1])
				kept = own
			}
			for _, w := range writes {
				s.Apply(w)
			}
			v := handler.NewView(nil, &s, 0, handlertest.Request())
			kept.compare(t, &v)
		}
	})
}

// withList returns a session whose list has n items of a size.
func withList(n, size int) *handlertest.Session {
	c, value := &wire.CollectionChange{Name: "l", List: true, Last: uint64(n)}, make([]byte, size)
	for i := range c.Last {
		c.Items = append(c.Items, &wire.ItemChange{Key: wire.ListKey(i + 1), Value: value})
	}
	s := &handlertest.Session{}
	s.Apply(&wire.Write{Collections: []*wire.CollectionChange{c}})
	return s
}

// countUntilRefused returns how often f succeeds before it fails with code.
func countUntilRefused(t *testing.T, code wire.Code, f func(i int) error) int {
	t.Helper()
	for i := range 20_000 {
		if err := f(i); err != nil {
			if wire.CodeOf(err) != code {
				t.Errorf("%v, want %v", err, code)
			}
			return i
		}
	}
	return -1
}

func TestReadsOfOneRunAreBounded(t *testing.T) {
	for _, c := range []struct {
		items, size  int
		read         *wire.Read
		page, rounds int
	}{
		{1001, 1, &wire.Read{Limit: 5000}, wire.PageItemsMax, 17},
		{20, 100_000, &wire.Read{Limit: 20, Reverse: true}, 5, 34},
		{2, wire.ValueBytesMax, &wire.Read{Limit: 2}, 1, 17},
		{1, 1, &wire.Read{Key: wire.ListKey(2)}, 0, handler.ReadItemsMax},
	} {
		s := withList(c.items, c.size)
		c.read.Collection, c.read.List = "l", true
		query := handler.NewView(nil, s, 0, handlertest.Request())
		for _, v := range []*handler.View{&query, newOverlay(s).Begin(handlertest.Request()).View()} {
			rounds := countUntilRefused(t, wire.Code_TOO_MANY_ITEMS, func(int) error {
				page, err := v.Read(c.read)
				if err == nil && (len(page.Items) != c.page || page.More != (c.page > 0)) {
					t.Fatalf("%v returned %d items, more: %v", c.read, len(page.Items), page.More)
				}
				return err
			})
			if rounds != c.rounds {
				t.Errorf("%v succeeded %d times, want %d", c.read, rounds, c.rounds)
			}
		}
	}
}

func TestChangesOfOneRunAreBounded(t *testing.T) {
	count := func(code wire.Code, want int, f func(tx *handler.Tx, i int) error) {
		t.Helper()
		tx := newOverlay(withList(5000, 1)).Begin(handlertest.Request())
		if got := countUntilRefused(t, code, func(i int) error { return f(tx, i) }); got != want {
			t.Errorf("%d changes before %v, want %d", got, code, want)
		}
	}
	appendTo := func(tx *handler.Tx, list string, size int) error {
		_, err := tx.Append(list, make([]byte, size))
		return err
	}
	count(wire.Code_TOO_MANY_ITEMS, wire.ItemChangesMax, func(tx *handler.Tx, _ int) error { return appendTo(tx, "l", 1) })
	count(wire.Code_VALUE_TOO_LARGE, 3, func(tx *handler.Tx, _ int) error { return appendTo(tx, "l", 1_000_000) })
	count(wire.Code_VALUE_TOO_LARGE, 0, func(tx *handler.Tx, _ int) error { return appendTo(tx, "l", wire.ValueBytesMax+1) })
	count(
		wire.Code_COLLECTIONS_FULL,
		wire.CollectionsMax-1,
		func(tx *handler.Tx, i int) error { return appendTo(tx, fmt.Sprint("l", i), 1) },
	)
	count(wire.Code_BAD_KEY, 0, func(tx *handler.Tx, _ int) error { return appendTo(tx, "a list", 1) })
	count(wire.Code_BAD_REQUEST, 0, func(tx *handler.Tx, _ int) error { return tx.SetItem(handler.CollectionID{Name: "l"}, "k", nil) })
	count(wire.Code_TOO_MANY_ITEMS, 4, func(tx *handler.Tx, _ int) error {
		more, err := tx.Trim("l", 5000)
		if err == nil && !more {
			t.Error("the trim is complete")
		}
		return err
	})

	tx := newOverlay(withList(100, 500_000)).Begin(handlertest.Request())
	if more, err := tx.Trim("l", 100); !more || err != nil || len(keep(t, tx).Collections[0].Items) != 9 {
		t.Errorf("a trim of large items: %v, %v, %v", more, err, tx.View().Collections())
	}
}
