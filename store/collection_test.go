package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
)

// appendTo returns the change that appends values to the list old, which may be nil.
func appendTo(old *wire.Collection, name string, values ...string) *wire.CollectionChange {
	c := &wire.CollectionChange{Name: name, List: true, Last: old.GetLast()}
	for _, v := range values {
		c.Last++
		c.Items = append(c.Items, &wire.ItemChange{Key: wire.ListKey(c.Last), Value: []byte(v)})
	}
	return c
}

func setItem(key, value string) *wire.ItemChange {
	return &wire.ItemChange{Key: key, Value: []byte(value)}
}

func deleteItem(key, old string) *wire.ItemChange {
	return &wire.ItemChange{Key: key, Delete: true, Replaced: state.Replacing([]byte(old))}
}

func changeItems(name string, last uint64, items ...*wire.ItemChange) *wire.CollectionChange {
	return &wire.CollectionChange{Name: name, List: last > 0, Last: last, Items: items}
}

// collectionsCmd returns a hook's Write to the session "s".
func (h *harness) collectionsCmd(changes ...*wire.CollectionChange) *wire.Command {
	s := h.s.Header("s")
	return &wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{
		Session: s.ID, Epoch: s.Epoch, Owner: s.Owner.Proto(), Seen: s.Change, Origin: fromHook(), Collections: changes,
	}}}
}

func TestMalformedChangesOfCollections(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(h.collectionsCmd(appendTo(nil, "l", "1", "2", "3"), changeItems("m", 0, setItem("a", "x"))))
	for name, c := range map[string]*wire.CollectionChange{
		"no name":                changeItems("", 0, setItem("a", "")),
		"a list as a map":        changeItems("l", 0, setItem("a", "")),
		"a map as a list":        appendTo(nil, "m", "1"),
		"keys out of order":      changeItems("m", 0, setItem("c", ""), setItem("b", "")),
		"more deletes than keys": changeItems("m", 0, deleteItem("a", "x"), deleteItem("b", "")),
		"a delete of nothing":    changeItems("m", 0, &wire.ItemChange{Key: "b", Delete: true}),
		"a gap at the end":       changeItems("l", 5, setItem(wire.ListKey(5), "")),
		"a gap in the middle":    changeItems("l", 3, deleteItem(wire.ListKey(2), "2")),
		"a falling number":       changeItems("l", 2, deleteItem(wire.ListKey(3), "3")),
		"an item twice":          changeItems("l", 4, setItem(wire.ListKey(3), "")),
		"no number":              changeItems("l", 4, setItem("4", "")),
	} {
		if got := h.do(h.collectionsCmd(c)).GetCode(); got != wire.Code_BAD_REQUEST {
			t.Errorf("%s: %v", name, got)
		}
	}
	h.refuse(wire.Code_BAD_KEY, h.collectionsCmd(changeItems("m", 0, setItem("", ""))))
	h.refuse(wire.Code_VALUE_TOO_LARGE, h.collectionsCmd(appendTo(nil, "n", strings.Repeat("x", wire.ValueBytesMax+1))))
	h.refuse(wire.Code_TOO_MANY_ITEMS, h.collectionsCmd(appendTo(nil, "n", make([]string, wire.ItemChangesMax+1)...)))
}

func TestLimitsOfCollections(t *testing.T) {
	h := newHarness(t).attached()
	for i := range wire.CollectionsMax {
		h.ok(h.collectionsCmd(appendTo(nil, fmt.Sprint("l", i), "x")))
	}
	h.refuse(wire.Code_COLLECTIONS_FULL, h.collectionsCmd(appendTo(nil, "m", "x")))
	h.ok(h.collectionsCmd(&wire.CollectionChange{Name: "l9", Clear: true}, appendTo(nil, "m", "x")))

	setLimit := func(bytes int) {
		h.ok(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{ItemBytesMax: uint64(bytes)}}})
	}
	appendToM := func(value string) *wire.Command {
		return h.collectionsCmd(appendTo(h.s.Header("s").Collection("m"), "m", value))
	}
	setLimit(h.s.Header("s").ItemBytes() + state.EntryBytes("a2", []byte("x")))
	h.refuse(wire.Code_COLLECTIONS_FULL, appendToM("xx"))
	h.ok(appendToM("x"))

	setLimit(1)
	h.ok(h.collectionsCmd(changeItems("m", 2, deleteItem(wire.ListKey(1), "x"))))
}

// Neither a change of items, nor a change of the owner, nor the session's end reads an item.
func TestCommandsReadNoItem(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(h.collectionsCmd(appendTo(nil, "l", "1", "2", "3"), changeItems("m", 0, setItem("a", "x"), setItem("b", "x"))))
	var watching bool
	s := mustOpen(storetest.NewEngine(func(key []byte) {
		if watching && storetest.TableOf(key) == state.ItemsID {
			t.Errorf("read of %q", key)
		}
	}))
	if err := s.Load(source(records(t, h.s.Snapshot()))); err != nil {
		t.Fatal(err)
	}
	watching = true
	both := func(c *wire.Command) *wire.Result {
		res := h.ok(c)
		s.Apply(h.s.Index(), &wire.Entry{TimeUs: h.s.TimeUS(), Commands: []*wire.Command{c}})
		return res
	}
	both(h.collectionsCmd(
		changeItems("l", 4, deleteItem(wire.ListKey(1), "1"), setItem(wire.ListKey(4), "4")),
		changeItems("m", 0, &wire.ItemChange{Key: "a", Value: []byte("y"), Replaced: state.Replacing([]byte("x"))}),
	))
	row := both(h.claimCmd("s")).GetRow()
	if row.GetPartial() || len(row.GetCollections()) != 2 || s.Header("s").Collection("l").GetLast() != 4 {
		t.Errorf("the row is %v", row)
	}
	both(h.collectionsCmd(&wire.CollectionChange{Name: "m", Clear: true}))
	both(h.closeCmd("s"))
}
