package keyspace

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// watch returns a function that reports whether the key is unchanged since now.
func (w *world) watch(key string) func() bool {
	condition := UnchangedCondition([]byte(key), w.write(op(wire.KeyOpKind_KEY_OP_KIND_WATCH, key))[0])
	return func() bool { return ConditionsHeld(w.write(condition)) }
}

// A key that has changed and changed back has changed, also across a snapshot.
func TestChangesAreNoticed(t *testing.T) {
	const hour = 3600 * second
	for name, c := range map[string]struct {
		before, after []*wire.KeyOp // a second passes behind each
		unchanged     bool
	}{
		"changed back":        {before: []*wire.KeyOp{op(set, "k", "1")}, after: []*wire.KeyOp{op(set, "k", "2"), op(set, "k", "1")}},
		"the same value":      {before: []*wire.KeyOp{op(set, "k", "1")}, after: []*wire.KeyOp{op(set, "k", "1")}},
		"the same field":      {before: []*wire.KeyOp{op(hset, "k", "f", "1")}, after: []*wire.KeyOp{op(hset, "k", "f", "1")}},
		"created and deleted": {after: []*wire.KeyOp{op(set, "k", "1"), op(del, "k")}},
		"created and renamed": {after: []*wire.KeyOp{op(set, "k", "1"), op(rename, "k", "l")}},
		"created and emptied": {after: []*wire.KeyOp{op(sadd, "k", "m"), op(srem, "k", "m")}},
		"created and flushed": {after: []*wire.KeyOp{op(set, "k", "1"), op(flush, "")}},
		"created and expired": {after: []*wire.KeyOp{lasting(op(set, "k", "1"), 1)}},
		"expired":             {before: []*wire.KeyOp{lasting(op(set, "k", "1"), second+1)}, after: []*wire.KeyOp{op(get, "l")}},
		"a refresh that would be merged": {
			before: []*wire.KeyOp{lasting(op(set, "k", "1"), hour), lasting(op(expire, "k"), hour)}, after: []*wire.KeyOp{lasting(op(expire, "k"), hour)},
		},
		"other keys":      {after: []*wire.KeyOp{op(set, "l", "1"), op(del, "l"), op(del, "k")}, unchanged: true},
		"deleted before":  {before: []*wire.KeyOp{op(set, "k", "1"), op(del, "k")}, unchanged: true},
		"the same member": {before: []*wire.KeyOp{op(sadd, "k", "m")}, after: []*wire.KeyOp{op(sadd, "k", "m")}, unchanged: true},
	} {
		w := newWorld(t)
		run := func(ops []*wire.KeyOp) {
			for _, o := range ops {
				w.write(o)
				w.now += second
				w.reload()
			}
		}
		run(c.before)
		unchanged := w.watch("k")
		run(c.after)
		if unchanged() != c.unchanged {
			t.Errorf("%s: unchanged is not %t", name, c.unchanged)
		}
	}
}

func TestAKeyThatExistsWithinOneWriteIsNoticed(t *testing.T) {
	w := newWorld(t)
	unchanged := w.watch("k")
	w.write(op(sadd, "k", "m"), op(srem, "k", "m"))
	if unchanged() {
		t.Error("the key counts as unchanged")
	}
}

// Once removals are forgotten, a key that was missing before them counts as changed.
func TestRemovalsAreBounded(t *testing.T) {
	w := newWorld(t)
	unchanged := w.watch("k")
	w.write(op(set, "k", "v"), op(del, "k"))
	for i := range removalsMax / 1024 {
		var ops []*wire.KeyOp
		for j := range 1024 {
			ops = append(ops, op(set, fmt.Sprint(i, " ", j), "v"), op(del, fmt.Sprint(i, " ", j)))
		}
		w.write(ops...)
	}
	w.reload()
	if h := &w.t.history; len(h.removals) != removalsMax || len(h.latest) != removalsMax || unchanged() || !w.watch("k")() {
		t.Errorf("%d removals are remembered", len(h.removals))
	}
}
