package keyspace

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	get      = wire.KeyOpKind_KEY_OP_KIND_GET
	set      = wire.KeyOpKind_KEY_OP_KIND_SET
	del      = wire.KeyOpKind_KEY_OP_KIND_DELETE
	expire   = wire.KeyOpKind_KEY_OP_KIND_EXPIRE
	ttl      = wire.KeyOpKind_KEY_OP_KIND_TTL
	incr     = wire.KeyOpKind_KEY_OP_KIND_INCR
	hset     = wire.KeyOpKind_KEY_OP_KIND_HSET
	hget     = wire.KeyOpKind_KEY_OP_KIND_HGET
	hdel     = wire.KeyOpKind_KEY_OP_KIND_HDEL
	scan     = wire.KeyOpKind_KEY_OP_KIND_SCAN
	rename   = wire.KeyOpKind_KEY_OP_KIND_RENAME
	flush    = wire.KeyOpKind_KEY_OP_KIND_FLUSH
	deleteIf = wire.KeyOpKind_KEY_OP_KIND_DELETE_IF
	sadd     = wire.KeyOpKind_KEY_OP_KIND_SADD
	srem     = wire.KeyOpKind_KEY_OP_KIND_SREM
	spop     = wire.KeyOpKind_KEY_OP_KIND_SPOP
	smembers = wire.KeyOpKind_KEY_OP_KIND_SMEMBERS
	lpush    = wire.KeyOpKind_KEY_OP_KIND_LPUSH
	lcut     = wire.KeyOpKind_KEY_OP_KIND_LCUT
	lrange   = wire.KeyOpKind_KEY_OP_KIND_LRANGE
	lrem     = wire.KeyOpKind_KEY_OP_KIND_LREM
	zadd     = wire.KeyOpKind_KEY_OP_KIND_ZADD
	zrem     = wire.KeyOpKind_KEY_OP_KIND_ZREM
	zcut     = wire.KeyOpKind_KEY_OP_KIND_ZCUT
	zrange   = wire.KeyOpKind_KEY_OP_KIND_ZRANGE

	second = 1_000_000
	spare  = 1 << 30
)

// world is a table with a log in front of it.
type world struct {
	*testing.T
	t        *Table
	mirror   mapMirror
	now      uint64
	seq, pos uint64
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, mirror: mapMirror{}, now: second}
	w.t, _ = Open(w.mirror)
	if _, code := w.t.Apply(&wire.KeyWrite{Writer: 1}, 1, w.now, spare); code != wire.Code_OK {
		t.Fatal(code)
	}
	return w
}

func op(kind wire.KeyOpKind, key string, args ...string) *wire.KeyOp {
	o := &wire.KeyOp{Kind: kind, Key: []byte(key)}
	for _, a := range args {
		o.Args = append(o.Args, []byte(a))
	}
	return o
}

func lasting(o *wire.KeyOp, us uint64) *wire.KeyOp { o.TtlUs = us; return o }

func (w *world) write(ops ...*wire.KeyOp) []*wire.KeyReply {
	w.Helper()
	w.seq++
	w.pos++
	w.t.RemoveExpired(w.now)
	a, code := w.t.Apply(&wire.KeyWrite{Writer: 1, Seq: w.seq, Ack: w.seq, Ops: ops}, w.pos, w.now, spare)
	if code != wire.Code_OK {
		w.Fatal(code)
	}
	return a.GetReplies()
}

func (w *world) query(o *wire.KeyOp) *wire.KeyReply {
	return w.t.Query(&wire.KeyQuery{Ops: []*wire.KeyOp{o}}, w.now, w.now).GetReplies()[0]
}

func (w *world) want(o *wire.KeyOp, want *wire.KeyReply) {
	w.Helper()
	if got := w.query(o); !proto.Equal(got, want) {
		w.Fatalf("%v answers %v, want %v", o, got, want)
	}
}

func value(s string) *wire.KeyReply { return &wire.KeyReply{Value: []byte(s)} }

// A write that is proposed again, because its outcome was unknown, must not undo
// what came after it.
func TestARepeatedWriteTakesEffectOnce(t *testing.T) {
	w := newWorld(t)
	first := &wire.KeyWrite{Writer: 1, Seq: 1, Ops: []*wire.KeyOp{op(incr, "n")}}
	first.Ops[0].Number = 1
	a, _ := w.t.Apply(first, 2, w.now, spare)
	w.t.Apply(&wire.KeyWrite{Writer: 1, Seq: 2, Ops: []*wire.KeyOp{op(set, "n", "7")}}, 3, w.now, spare)
	again, code := w.t.Apply(first, 4, w.now, spare)
	if code != wire.Code_OK || !proto.Equal(a, again) {
		t.Fatalf("repeated: %v, %v; first %v", again, code, a)
	}
	w.want(op(get, "n"), value("7"))

	deletion := &wire.KeyWrite{Writer: 1, Seq: 3, Ack: 3, Ops: []*wire.KeyOp{op(del, "x")}}
	if _, code := w.t.Apply(deletion, 5, w.now, spare); code != wire.Code_OK {
		t.Fatal(code)
	}
	if _, code := w.t.Apply(first, 6, w.now, spare); code != wire.Code_REPLY_GONE {
		t.Fatalf("an acknowledged write is answered with %v", code)
	}
	if _, code := w.t.Apply(&wire.KeyWrite{Writer: 2, Seq: 1, Ops: first.Ops}, 7, w.now, spare); code != wire.Code_CLIENT_GONE {
		t.Fatalf("an unknown writer is answered with %v", code)
	}
}

// After its deadline, a write only gets the answer of an earlier copy.
func TestALateWriteChangesNothing(t *testing.T) {
	w := newWorld(t)
	first := &wire.KeyWrite{Writer: 1, Seq: 1, DeadlineUs: w.now, Ops: []*wire.KeyOp{op(set, "k", "first")}}
	second := &wire.KeyWrite{Writer: 1, Seq: 2, DeadlineUs: w.now, Ops: []*wire.KeyOp{op(set, "k", "second")}}
	for i, step := range []struct {
		write *wire.KeyWrite
		now   uint64
		late  bool
	}{{first, w.now, false}, {first, w.now + 1, false}, {second, w.now + 1, true}} {
		a, code := w.t.Apply(step.write, uint64(2+i), step.now, spare)
		if code != wire.Code_OK || a.GetLate() != step.late || a.GetTimeUs() != step.now {
			t.Errorf("step %d: %v, %v", i, a, code)
		}
	}
	w.want(op(get, "k"), value("first"))
}

// While one write of a gateway waits for its answer, the answers to many others are kept.
// When the gateway has acknowledged them, it goes on.
func TestAWriterWithManyAnswersGoesOn(t *testing.T) {
	w := newWorld(t)
	large := op(set, "k", strings.Repeat("v", 1<<20-1<<15))
	large.Flags = SetReturn
	apply := func(seq, ack uint64) wire.Code {
		_, code := w.t.Apply(&wire.KeyWrite{Writer: 1, Seq: seq, Ack: ack, Ops: []*wire.KeyOp{large}}, seq, w.now, spare)
		return code
	}
	seq := uint64(2)
	for apply(seq, 1) == wire.Code_OK {
		seq++
	}
	if code := apply(seq, 1); code != wire.Code_TOO_MANY || seq < answerBytesMax>>20 {
		t.Fatalf("write %d is refused with %v", seq, code)
	}
	if code := apply(1, 1); code != wire.Code_OK {
		t.Fatalf("the write that all others wait for is refused with %v", code)
	}
	if code := apply(seq, seq); code != wire.Code_OK {
		t.Fatalf("a writer with nothing under way is refused with %v", code)
	}
	w.reload()
}

// A transaction that replaces one key by another loses neither if the budget is used up.
func TestAWriteWithoutSpaceChangesNothing(t *testing.T) {
	w := newWorld(t)
	w.write(lasting(op(set, "old", "v"), second), op(hset, "h", "f", "1"))
	sum, used, at := w.t.Hash(), w.t.UsedBytes(), w.pos
	large := op(set, "new", strings.Repeat("v", 1000))
	for _, ops := range [][]*wire.KeyOp{
		{large, op(del, "old"), op(get, "h")},
		{op(hdel, "h", "f"), lasting(op(expire, "old"), 2*second), op(set, "h", "v"), large},
		{op(flush, ""), op(set, "a", "v"), large},
	} {
		w.seq++
		a, code := w.t.Apply(&wire.KeyWrite{Writer: 1, Seq: w.seq, Ack: w.seq, Ops: ops}, at, w.now, 500)
		if code != wire.Code_OK || len(a.GetReplies()) != len(ops) {
			t.Fatalf("%v, %v", code, a)
		}
		for _, r := range a.GetReplies() {
			if r.GetCode() != wire.Code_BUDGET_EXCEEDED {
				t.Errorf("%v: a part answers %v", ops, r)
			}
		}
		w.want(op(get, "old"), value("v"))
		w.want(op(get, "new"), noneReply())
		if w.t.UsedBytes() != used {
			t.Errorf("%d bytes are charged, want %d", w.t.UsedBytes(), used)
		}
		w.reload()
	}
	w.write(op(del, "old"), op(del, "h"))
	if w.t.Len() != 0 || w.t.UsedBytes() != 0 || w.t.Hash() == sum {
		t.Errorf("%d keys are left", w.t.Len())
	}
}

func TestWritersAreBounded(t *testing.T) {
	w := newWorld(t)
	for i := uint64(2); i < writersMax+10; i++ {
		w.t.Apply(&wire.KeyWrite{Writer: i}, i, w.now, spare)
	}
	if n := len(w.t.writers); n != writersMax {
		t.Fatalf("%d writers", n)
	}
	if w.t.writers[1] != nil || w.t.writers[writersMax+9] == nil {
		t.Fatal("the wrong one made space")
	}
}

// What is kept for the writers of one user takes no memory without end, nor from others.
func TestAnswersOfUsersAreBounded(t *testing.T) {
	w := newWorld(t)
	w.write(op(set, "k", strings.Repeat("v", 1<<20-1<<15)))
	const shops = 10
	seq := func(writer, seq uint64, user string, ops ...*wire.KeyOp) {
		w.pos++
		keyWrite := &wire.KeyWrite{Writer: writer, Seq: seq, Ops: ops, User: []byte(user)}
		if _, code := w.t.Apply(keyWrite, w.pos, w.now, spare); code != wire.Code_OK {
			t.Fatal(code)
		}
	}
	seq(2, 0, "blog:")
	seq(2, 1, "", op(get, "k"))
	w.t.userBytes += userBytesMax - 5<<20 // as if others held them
	for i := range uint64(shops) {
		seq(3+i, 0, "shop:")
		seq(3+i, 1, "", op(get, "k"))
	}
	w.t.userBytes -= userBytesMax - 5<<20
	if w.t.writers[2] == nil || w.t.writers[3] != nil || w.t.writers[2+shops] == nil || w.t.userBytes > 5<<20 {
		t.Errorf("%d bytes are kept for %d writers", w.t.userBytes, len(w.t.writers))
	}
	w.reload()
}

// Session middleware refreshes the TTL on each page view. Most of that must not
// reach the log, and no key may end earlier than was asked for.
func TestRefreshesAreMerged(t *testing.T) {
	w := newWorld(t)
	const hour = 3600 * second
	touch := lasting(op(expire, "k"), hour)
	again := lasting(op(set, "k", "v"), hour)
	w.write(lasting(op(set, "k", "v"), hour))
	logged := 0
	for range 3600 {
		w.now += second + 1
		for _, o := range []*wire.KeyOp{touch, again} {
			r := w.query(o)
			if r.GetCode() == wire.Code_RETRY {
				logged++
				r = w.write(o)[0]
			}
			if r.GetCode() != wire.Code_OK || r.GetNone() {
				t.Fatal(r)
			}
		}
		left := uint64At(mustFind(w, "k"), atExpires) - w.now
		if left < hour || left > hour+hour/10 {
			t.Fatalf("%d s are left", left/second)
		}
		if r := w.query(op(ttl, "k")); r.GetNumber() != hour/1000 {
			t.Fatalf("TTL says %d s", r.GetNumber()/1000)
		}
	}
	if logged > 11 {
		t.Fatalf("%d of 7200 refreshes went into the log", logged)
	}
	if r := w.query(lasting(op(expire, "k"), hour/2)); r.GetCode() != wire.Code_RETRY {
		t.Fatal("a shorter TTL changes the key")
	}
	if r := w.query(op(set, "k", "other")); r.GetCode() != wire.Code_RETRY {
		t.Fatal("other bytes change the key")
	}
}

func mustFind(w *world, key string) string {
	r, ok := w.t.findRow([]byte(key))
	if !ok {
		w.Fatalf("there is no %s", key)
	}
	return r.rec
}

func TestAQueryChangesNothing(t *testing.T) {
	w := newWorld(t)
	w.write(op(set, "k", "v"), op(hset, "h", "f", "1"))
	sum := w.t.Hash()
	for _, o := range []*wire.KeyOp{
		op(set, "k", "w"), op(set, "new", "v"), op(del, "k"), lasting(op(expire, "k"), second), op(hset, "h", "g", "1"),
		op(hset, "h", "f", "2"), op(hdel, "h", "f"), op(rename, "k", "l"), op(flush, ""), op(deleteIf, "k", "v"),
		{Kind: incr, Key: []byte("n"), Number: 1},
	} {
		if r := w.query(o); r.GetCode() != wire.Code_RETRY {
			t.Errorf("%v answers %v", o, r)
		}
	}
	for _, o := range []*wire.KeyOp{
		op(set, "k", "v"), op(del, "none"), op(expire, "none"), op(hset, "h", "f", "1"), op(hdel, "h", "g"),
		op(deleteIf, "k", "w"), op(rename, "none", "l"), {Kind: set, Key: []byte("k"), Args: [][]byte{[]byte("w")}, Flags: SetAbsent},
	} {
		if r := w.query(o); r.GetCode() != wire.Code_OK {
			t.Errorf("%v has to write: %v", o, r)
		}
	}
	if w.t.Hash() != sum {
		t.Fatal("the table has changed")
	}
}

// The log has to say that a TTL has ended, before a key is reported as missing. Lists leave the key
// out at once.
func TestTTLEndsBetweenEntries(t *testing.T) {
	w := newWorld(t)
	w.write(lasting(op(set, "k", "v"), second), op(set, "l", "v"))
	ask := func(o *wire.KeyOp) *wire.KeyAnswer {
		return w.t.Query(&wire.KeyQuery{Ops: []*wire.KeyOp{o}}, w.now, w.now+second)
	}
	if a := ask(op(get, "k")); a != nil {
		t.Errorf("after the TTL of k GET answers %v", a)
	}
	if a := ask(op(get, "l")); string(a.GetReplies()[0].GetValue()) != "v" {
		t.Errorf("GET of another key answers %v", a)
	}
	list := op(wire.KeyOpKind_KEY_OP_KIND_SCAN, "")
	list.Flags = 10
	if a := ask(list).GetReplies()[0]; len(a.GetItems()) != 1 {
		t.Errorf("after the TTL of k SCAN answers %v", a)
	}
}

func TestScanReturnsEachKeyOnce(t *testing.T) {
	w := newWorld(t)
	want := map[string]bool{}
	for i := range 1000 {
		key := "sess:" + strconv.Itoa(i)
		want[key] = true
		w.write(op(set, key, "v"), op(set, "other:"+strconv.Itoa(i), "v"))
	}
	got := map[string]int{}
	o := op(scan, "", "sess:*")
	o.Flags = 10
	for calls := 0; ; calls++ {
		r := w.query(o)
		for _, k := range r.GetItems() {
			got[string(k.GetValue())]++
		}
		w.write(op(set, fmt.Sprint("late:", calls), "v"), op(del, fmt.Sprint("other:", calls)))
		if r.GetNumber() >= 1<<53 {
			t.Fatal("a cursor does not fit a floating-point number")
		}
		if o.Number = r.GetNumber(); o.Number == 0 {
			break
		}
	}
	if len(got) != len(want) || slices.Max(slices.Collect(maps.Values(got))) != 1 {
		t.Fatalf("%d keys of %d", len(got), len(want))
	}
}

// A pattern that takes long to match must not hold up the log.
func TestScanIsBoundedByItsWork(t *testing.T) {
	w := newWorld(t)
	long := strings.Repeat("a", wire.KeyBytesMax-3)
	for i := range 100 {
		w.write(op(set, long+strconv.Itoa(i), "v"))
	}
	o := op(scan, "", "*"+long[:500]+"b")
	o.Flags = 4096
	if w.query(o).GetNumber() == 0 {
		t.Error("all keys were examined at one time")
	}
	if r := w.query(op(scan, "", strings.Repeat("*", PatternBytesMax+1))); r.GetCode() != wire.Code_BAD_KEY {
		t.Errorf("a long pattern answers %v", r)
	}
}

func TestMatch(t *testing.T) {
	for _, c := range []struct {
		pattern, s string
		want       bool
	}{
		{"sess:*", "sess:1", true}, {"sess:*", "ses:1", false}, {"*", "", true}, {"", "", true}, {"", "a", false},
		{"a*b*c", "axxbyyc", true}, {"a*b*c", "axxbyy", false}, {"h[ae]llo", "hallo", true}, {"h[^e]llo", "hello", false},
		{"h[a-c]llo", "hbllo", true}, {"h[c-a]llo", "hbllo", true}, {`a\*b`, "a*b", true}, {`a\*b`, "axb", false}, {"[", "[", false}, {"[a", "a", true},
		{strings.Repeat("a*", 30) + "b", strings.Repeat("a", 2000), false},
	} {
		if got := MatchGlob(c.pattern, c.s); got != c.want {
			t.Errorf("%q %q: %v", c.pattern, c.s, got)
		}
	}
}

func FuzzMatch(f *testing.F) {
	f.Add("a*[b-d]?", "axxc1")
	f.Fuzz(func(t *testing.T, pattern, s string) {
		got := MatchGlob(pattern, s)
		if strings.ContainsAny(pattern, `[]\?`) || strings.Contains(s, "/") || !isASCII(s) {
			return
		}
		if want, err := path.Match(pattern, s); err == nil && want != got {
			t.Fatalf("%q %q: %v", pattern, s, got)
		}
	})
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r > 126 })
}

// TestTableEqualsMap holds the table against a plain map, with expiry, and checks
// that sums, bytes and indexes are those of a table that is loaded from its rows.
func TestTableEqualsMap(t *testing.T) {
	w := newWorld(t)
	type entry struct {
		value string
		ends  uint64
	}
	model := map[string]entry{}
	rng := rand.New(rand.NewPCG(1, 2))
	for step := range 20000 {
		w.now += uint64(rng.IntN(second / 10))
		for k, e := range model {
			if e.ends != 0 && e.ends <= w.now {
				delete(model, k)
			}
		}
		key := strconv.Itoa(rng.IntN(50))
		e, has := model[key]
		switch rng.IntN(6) {
		case 0, 1:
			v, us := strconv.Itoa(step), uint64(rng.IntN(30))*second
			w.write(lasting(op(set, key, v), us))
			e = (entry{value: v})
			if us > 0 {
				e.ends = w.now + us
			}
			model[key] = e
		case 2:
			if n := w.write(op(del, key))[0].GetNumber(); (n == 1) != has {
				t.Fatalf("step %d: DEL %s answers %d", step, key, n)
			}
			delete(model, key)
		case 3:
			if r := w.query(op(get, key)); r.GetNone() == has || string(r.GetValue()) != e.value {
				t.Fatalf("step %d: GET %s answers %v, want %v %v", step, key, r, e, has)
			}
		case 4:
			to := strconv.Itoa(rng.IntN(50))
			if r := w.write(op(rename, key, to))[0]; r.GetNone() == has {
				t.Fatalf("step %d: RENAME answers %v", step, r)
			}
			if has {
				delete(model, key)
				model[to] = e
			}
		case 5:
			us := uint64(1+rng.IntN(50)) * second
			w.write(lasting(op(expire, key), us))
			if has {
				e.ends = w.now + us
				model[key] = e
			}
		}
		if step%500 == 0 {
			w.reload()
		}
	}
}

type mapMirror map[string][]byte

func (m mapMirror) Set(key, value []byte) { m[string(key)] = slices.Clone(value) }
func (m mapMirror) Delete(key []byte)     { delete(m, string(key)) }
func (m mapMirror) Scan(yield func(key, value []byte) bool) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if !yield([]byte(key), m[key]) {
			return
		}
	}
}

// checkLoad checks that the table can be loaded from its records.
func (w *world) checkLoad() {
	w.Helper()
	c := w.t.Snapshot()
	fresh := New()
	quotas, _ := w.t.Quotas()
	for _, q := range quotas {
		fresh.SetQuota(q)
	}
	for p := range c.Writers() {
		if !fresh.LoadWriter(p) {
			w.Fatal("a writer cannot be loaded")
		}
	}
	if !fresh.LoadHistory(c.History()) {
		w.Fatal("the history cannot be loaded")
	}
	c.ForEachRow(func(r *wire.KeyRow) bool {
		if !fresh.LoadRow(r) {
			w.Fatalf("%v cannot be loaded", r)
		}
		return true
	})
	w.checkEqual(fresh)
}

// reload replaces the table by one that is opened from its mirror.
func (w *world) reload() {
	w.Helper()
	w.checkLoad()
	w.t.WriteChanges(w.mirror)
	opened, err := Open(w.mirror)
	if err != nil {
		w.Fatal(err)
	}
	w.checkEqual(opened)
	w.t = opened
}

func (w *world) checkEqual(fresh *Table) {
	w.Helper()
	_, used := w.t.Quotas()
	if fresh.Hash() != w.t.Hash() || fresh.UsedBytes() != w.t.UsedBytes() || fresh.expiry.tree.Len() != w.t.expiry.tree.Len() {
		w.Fatalf("sum %x, %d bytes, %d deadlines; loaded %x, %d and %d",
			w.t.Hash(), w.t.UsedBytes(), w.t.expiry.tree.Len(), fresh.Hash(), fresh.UsedBytes(), fresh.expiry.tree.Len())
	}
	if fresh.census != w.t.census {
		w.Fatalf("the census is %v; loaded %v", w.t.census, fresh.census)
	}
	if _, counted := fresh.Quotas(); !slices.Equal(counted, used) {
		w.Fatalf("the quotas count %v bytes; loaded %v", used, counted)
	}
}

func TestHashes(t *testing.T) {
	w := newWorld(t)
	if n := w.write(op(hset, "h", "a", "1", "b", "2", "a", "3"))[0].GetNumber(); n != 2 {
		t.Fatalf("%d new fields", n)
	}
	w.want(op(hget, "h", "a", "c", "b"), &wire.KeyReply{Items: []*wire.KeyReply{value("3"), noneReply(), value("2")}})
	w.want(op(get, "h"), badRequestReply(WrongType))
	w.reload()
	var many []string
	for i := range 1000 {
		many = append(many, fmt.Sprint("f", i), "v")
	}
	if n := w.write(op(hset, "h", many...))[0].GetNumber(); n != 1000 {
		t.Fatalf("%d new fields", n)
	}
	if n := w.write(op(hdel, "h", append(many, "a", "b")...))[0].GetNumber(); n != 1002 {
		t.Fatalf("%d fields removed", n)
	}
	w.want(op(wire.KeyOpKind_KEY_OP_KIND_EXISTS, "h"), numberReply(0))
}

func TestSets(t *testing.T) {
	w := newWorld(t)
	members := func(names ...string) *wire.KeyReply {
		r := &wire.KeyReply{}
		for _, n := range names {
			r.Items = append(r.Items, value(n))
		}
		return r
	}
	w.write(lasting(op(set, "s", "v"), second))
	w.now += 2 * second
	if n := w.write(op(sadd, "s", "a", "b", "a", ""))[0].GetNumber(); n != 3 {
		t.Fatalf("%d new members", n)
	}
	w.want(op(ttl, "s"), numberReply(-1)) // that of the string is over
	w.want(op(sadd, "s", "b", "a"), numberReply(0))
	w.want(op(sadd, "s", "b", "c"), needsWriteReply())
	for _, o := range []*wire.KeyOp{op(get, "s"), op(hset, "s", "a", "1"), op(hget, "s", "a"), op(hdel, "s", "a"), op(incr, "s"), op(deleteIf, "s", "")} {
		w.want(o, badRequestReply(WrongType))
	}
	w.reload()
	w.want(op(smembers, "s"), members("a", "b", ""))
	w.want(op(wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, "s", "", "c"), &wire.KeyReply{Items: []*wire.KeyReply{value(""), noneReply()}})
	w.want(op(wire.KeyOpKind_KEY_OP_KIND_TYPE, "s"), value("set"))

	pop := op(spop, "s")
	w.want(pop, &wire.KeyReply{}) // of no members
	pop.Flags, pop.Number = 2, 3*1000+1
	w.want(pop, needsWriteReply())
	if got := w.write(pop)[0]; !proto.Equal(got, members("b", "")) {
		t.Fatalf("SPOP answers %v", got)
	}
	if n := w.write(op(srem, "s", "a", "b", "a"))[0].GetNumber(); n != 1 {
		t.Fatalf("%d members removed", n)
	}
	w.want(op(wire.KeyOpKind_KEY_OP_KIND_EXISTS, "s"), numberReply(0))
	w.write(op(sadd, "s", "a"), op(spop, "s"))
	pop.Flags = math.MaxUint32
	if got := w.write(pop)[0]; !proto.Equal(got, members("a")) || w.t.Len() != 0 || w.t.UsedBytes() != 0 {
		t.Fatalf("SPOP of all members answers %v, and %d keys are left", got, w.t.Len())
	}
}

func TestBudgetAndSizes(t *testing.T) {
	w := newWorld(t)
	try := func(spare int64, o *wire.KeyOp) wire.Code {
		w.seq++
		a, _ := w.t.Apply(&wire.KeyWrite{Writer: 1, Seq: w.seq, Ack: w.seq, Ops: []*wire.KeyOp{o}}, w.seq, w.now, spare)
		return a.GetReplies()[0].GetCode()
	}
	if c := try(10, op(set, "k", "v")); c != wire.Code_BUDGET_EXCEEDED {
		t.Error(c)
	}
	if c := try(spare, op(set, strings.Repeat("k", wire.KeyBytesMax+1), "v")); c != wire.Code_BAD_KEY {
		t.Error(c)
	}
	if c := try(spare, op(set, "k", strings.Repeat("v", wire.ValueBytesMax+1))); c != wire.Code_VALUE_TOO_LARGE {
		t.Error(c)
	}
	try(spare, op(set, "k", "long value"))
	if c := try(-10, op(set, "k", "v")); c != wire.Code_OK {
		t.Errorf("a smaller value is refused: %v", c)
	}
	w.write(op(flush, ""))
	if w.t.Len() != 0 || w.t.UsedBytes() != 0 {
		t.Error("flushed, but not empty")
	}
	w.reload()
}

// A draft takes effect only if its keys are as they were, and then as it answered.
func TestDrafts(t *testing.T) {
	w := newWorld(t)
	w.write(lasting(op(set, "a", "1"), 60*second), op(hset, "h", "f", "v"))
	keys := [][]byte{[]byte("a"), []byte("h"), []byte("none")}
	draft := func() *Draft {
		d, ok := NewDraft(keys, w.t.Query(&wire.KeyQuery{Ops: ReadRecordOps(keys)}, w.now, w.now).GetReplies())
		if !ok {
			t.Fatal("the records make no draft")
		}
		return d
	}
	do := func(d *Draft, o *wire.KeyOp) *wire.KeyReply { return d.RunOps([]*wire.KeyOp{o})[0] }
	d := draft()
	one := op(incr, "a")
	one.Number = 1
	for _, step := range []struct {
		op   *wire.KeyOp
		want *wire.KeyReply
	}{
		{op(get, "a"), value("1")},
		{one, numberReply(2)},
		{one, numberReply(3)},
		{op(ttl, "a"), numberReply(60_000)},
		{op(get, "none"), noneReply()},
		{op(hget, "h", "f"), &wire.KeyReply{Items: []*wire.KeyReply{value("v")}}},
		{op(del, "none"), numberReply(0)},
	} {
		if got := do(d, step.op); !proto.Equal(got, step.want) {
			t.Errorf("%v answers %v, want %v", step.op, got, step.want)
		}
	}
	late := draft()
	do(late, op(set, "none", "x"))
	replies, ok := d.StripConditionReplies(w.write(d.Write(nil)...))
	if !ok || len(replies) != d.Len() || !proto.Equal(replies[1], numberReply(3)) {
		t.Fatalf("nothing changed, but the answers are %v", replies)
	}
	w.want(op(get, "a"), value("3"))
	if _, ok := late.StripConditionReplies(w.write(late.Write(nil)...)); ok {
		t.Fatal("a draft held although a key had changed")
	}
	w.want(op(get, "none"), noneReply())
	if idle := draft(); do(idle, op(get, "a")) == nil || idle.Write(nil) != nil {
		t.Fatal("a draft that only read has something to write")
	}

	w.now += 61 * second // a has expired, but nothing was written since
	d = draft()
	if got := do(d, op(get, "a")); !got.GetNone() {
		t.Errorf("an expired key answers %v", got)
	}
}

// TestAWritePacksItsChangesOnce holds writes of several operations, which change a copy of a key's
// value, against the same operations one by one.
func TestAWritePacksItsChangesOnce(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	kinds := []wire.KeyOpKind{
		sadd,
		sadd,
		sadd,
		srem,
		srem,
		spop,
		smembers,
		wire.KeyOpKind_KEY_OP_KIND_SISMEMBER,
		hset,
		hset,
		hset,
		hdel,
		hdel,
		hget,
		wire.KeyOpKind_KEY_OP_KIND_HGETALL,
		wire.KeyOpKind_KEY_OP_KIND_HINCR,
		wire.KeyOpKind_KEY_OP_KIND_TYPE,
		wire.KeyOpKind_KEY_OP_KIND_COUNT,
		wire.KeyOpKind_KEY_OP_KIND_RECORD,
		scan,
		get,
		set,
		del,
		ttl,
		expire,
		rename,
		flush,
		lpush,
		lpush,
		lpush,
		lcut,
		lrange,
		lrem,
		zadd,
		zadd,
		zadd,
		zrem,
		zcut,
		zrange,
		wire.KeyOpKind_KEY_OP_KIND_ZSCORE,
		wire.KeyOpKind_KEY_OP_KIND_ZRANK,
	}
	whole, parts := New(), New()
	for now := range uint64(5000) {
		a := eval{t: whole, now: now, clock: now, write: true, meter: newMeter(0), spare: int64(rng.IntN(600))}
		b := eval{t: parts, now: now, clock: now, write: true, meter: newMeter(0), spare: a.spare}
		var ops []*wire.KeyOp
		for range 1 + rng.IntN(12) {
			o := op(kinds[rng.IntN(len(kinds))], pick("a", "a", "a", "b"))
			if o.Kind == flush && rng.IntN(5) > 0 {
				continue
			}
			for range 2 * (1 + rng.IntN(6)) {
				o.Args = append(o.Args, []byte(pick("a", "b", "", "1", "2", "long name", "x", "y")))
			}
			o.Flags, o.Number, o.TtlUs = uint32(rng.IntN(4)), rng.Int64N(9), uint64(rng.IntN(9))
			if o.Kind == set || o.Kind == expire {
				o.Flags = 0
			}
			if _, isRange := map[wire.KeyOpKind]bool{lrange: true, zrange: true, lcut: true, zcut: true}[o.Kind]; isRange {
				o = Range{First: rng.Int64N(7) - 3, Last: rng.Int64N(7) - 3, Reverse: rng.IntN(2) == 0}.Op(o.Kind, o.Key, o.Flags)
			}
			for i := 0; o.Kind == zadd && i < len(o.Args); i += 2 {
				o.Args[i] = PackScore(float64(rng.IntN(3)))
			}
			ops = append(ops, o)
		}
		got := a.runOps(ops)
		for i, o := range ops {
			if want := b.runOps([]*wire.KeyOp{o}).GetReplies()[0]; !proto.Equal(got.GetReplies()[i], want) {
				t.Fatalf("%v: operation %d answers %v, and by itself %v", ops, i, got.GetReplies()[i], want)
			}
		}
		if whole.Hash() != parts.Hash() || whole.UsedBytes() != parts.UsedBytes() || a.spare != b.spare {
			t.Fatalf("%v: the state differs", ops)
		}
		(&world{T: t, t: whole}).checkLoad()
	}
}

// The order of scores is that of their packed forms, and a packed score can be read again.
func TestScores(t *testing.T) {
	list := []float64{math.Inf(-1), -1e300, -1.5, -1, -5e-324, 0, 5e-324, 1, 1.5, 1e300, math.Inf(1)}
	for i, score := range list {
		packed := string(PackScore(score))
		if got := unpackScore(packed); got != score {
			t.Errorf("%v becomes %v", score, got)
		}
		if i > 0 && packed <= string(PackScore(list[i-1])) {
			t.Errorf("%v is not behind %v", score, list[i-1])
		}
	}
	if string(PackScore(math.Copysign(0, -1))) != string(PackScore(0)) {
		t.Error("-0 is not 0")
	}
}

// A transaction with many changes of a large set must not hold up the log. The bytes that it
// allocates show whether it copies the set for each of them.
func TestManyChangesOfALargeSet(t *testing.T) {
	w := newWorld(t)
	large := op(sadd, "s")
	for i := range 30_000 {
		large.Args = append(large.Args, fmt.Appendf(nil, "member %016d", i))
	}
	w.write(large)
	var changes []*wire.KeyOp
	for i := range 250 {
		changes = append(changes, op(sadd, "s", fmt.Sprint("new ", i)), op(srem, "s", string(large.Args[i])))
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w.write(changes...)
	runtime.ReadMemStats(&after)
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 50 {
		t.Errorf("%d changes allocate %d MiB", len(changes), mib)
	}
}

// Nor must one with many reads.
func TestManyReadsOfLargeHashes(t *testing.T) {
	w := newWorld(t)
	for _, key := range []string{"a", "b"} {
		large := op(hset, key)
		for i := range 10_000 {
			large.Args = append(large.Args, fmt.Appendf(nil, "f%d", i), []byte("v"))
		}
		w.write(large)
	}
	var reads []*wire.KeyOp
	for range 100 {
		reads = append(reads, op(hget, "a", slices.Repeat([]string{"f1"}, 8)...), op(hget, "b", slices.Repeat([]string{"f1"}, 8)...))
	}
	for name, read := range map[string]func(){"query": func() { w.t.Query(&wire.KeyQuery{Ops: reads}, w.now, w.now) }, "write": func() { w.write(reads...) }} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		read()
		runtime.ReadMemStats(&after)
		if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 20 {
			t.Errorf("a %s with %d reads allocates %d MiB", name, len(reads), mib)
		}
	}
}

// The operations of one answer go through a large list once, not each by itself.
func TestReadsOfAListShareItsPlaces(t *testing.T) {
	w := newWorld(t)
	w.write(op(lpush, "l", "a", "b", "c"))
	e := eval{t: w.t, now: w.now, clock: w.now, meter: newMeter(0)}
	var first *int32
	for range 3 {
		e.runOps([]*wire.KeyOp{Range{Last: -1}.Op(lrange, []byte("l"), RangeCount)})
		f := e.finders["l"]
		if f == nil || len(f.begins) != 4 || first != nil && first != &f.begins[0] {
			t.Fatal("a read does not use the places that the one before has found")
		}
		first = &f.begins[0]
	}
}

// Answers with many small values take hardly more memory than their bytes, by which they are bounded.
func TestKeptAnswersAreSmall(t *testing.T) {
	w := newWorld(t)
	w.write(op(lpush, "l", make([]string, 100_000)...))
	held := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := held()
	w.write(Range{Last: -1}.Op(lcut, []byte("l"), 0))
	if grown := held() - before; grown > 5<<20 {
		t.Errorf("an answer of %d bytes takes %d", w.t.writers[1].bytes, grown)
	}
	runtime.KeepAlive(w)
}
