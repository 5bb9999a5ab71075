package keyspace

import (
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

const publish = wire.KeyOpKind_KEY_OP_KIND_PUBLISH

// A write brings its events once, and none for what it did not do.
func TestEvents(t *testing.T) {
	w := newWorld(t)
	want := func(want ...Event) {
		t.Helper()
		if got := w.t.TakeEvents(); !slices.Equal(got, want) {
			t.Errorf("the events are %v, want %v", got, want)
		}
	}
	w.write(lasting(op(set, "short", "v"), 5*second), op(set, "k", "v"), op(hset, "h", "f", "1"), op(sadd, "s", "m"))
	want()
	repeated := &wire.KeyWrite{
		Writer: 1,
		Seq:    w.seq + 1,
		Ops:    []*wire.KeyOp{op(del, "k"), op(del, "k"), op(publish, "news", "text"), op(hdel, "h", "f"), op(srem, "s", "m")},
	}
	for range 2 {
		if _, code := w.t.Apply(repeated, w.pos+1, w.now, spare); code != wire.Code_OK {
			t.Fatal(code)
		}
	}
	want(Event{Deleted, "k", ""}, Event{Published, "news", "text"}, Event{Deleted, "h", ""}, Event{Deleted, "s", ""})
	refused := &wire.KeyWrite{
		Writer: 1,
		Seq:    w.seq + 2,
		Ops:    []*wire.KeyOp{op(publish, "news", "text"), op(set, "k", strings.Repeat("v", 1000))},
	}
	if _, code := w.t.Apply(refused, w.pos+2, w.now, 500); code != wire.Code_OK {
		t.Fatal(code)
	}
	want()
	w.t.RemoveExpired(w.now + 4*second)
	want()
	w.t.RemoveExpired(w.now + 6*second)
	want(Event{Expired, "short", ""})
}

// Spring Session has an empty key whose end is that of a session, and keeps the session for five
// minutes more.
func TestEmptyKeysEndWhenTheyWereAskedTo(t *testing.T) {
	w := newWorld(t)
	w.write(lasting(op(set, "end", ""), 3600*second))
	w.now += 100 * second
	w.write(lasting(op(expire, "end"), 3600*second))
	if left := uint64At(mustFind(w, "end"), atExpires) - w.now; left != 3600*second {
		t.Errorf("the key lives for %d s", left/second)
	}
}
