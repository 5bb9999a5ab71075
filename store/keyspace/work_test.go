package keyspace

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	length  = wire.KeyOpKind_KEY_OP_KIND_LENGTH
	hgetall = wire.KeyOpKind_KEY_OP_KIND_HGETALL
)

// shortNames returns n different names of three bytes, each with the arguments that surround it.
func shortNames(n int, before, after []string) (args []string) {
	for i := range n {
		args = append(append(append(args, before...), string([]byte{byte(i >> 16), byte(i >> 8), byte(i)})), after...)
	}
	return args
}

// newFullWorld has a value of each type with as many fields as fit.
func newFullWorld(t *testing.T) *world {
	w := newWorld(t)
	for _, o := range []*wire.KeyOp{
		op(sadd, "set", shortNames(93_000, nil, nil)...), op(hset, "hash", shortNames(93_000, nil, []string{""})...),
		op(lpush, "list", make([]string, 128_000)...), op(zadd, "zset", shortNames(54_000, []string{string(PackScore(1))}, nil)...),
		op(set, "string", strings.Repeat("v", wire.ValueBytesMax-1)),
	} {
		if r := w.write(o)[0]; r.GetCode() != wire.Code_OK {
			t.Fatalf("%s is refused with %v", o.GetKey(), r.GetCode())
		}
	}
	return w
}

func TestCountingUnpacksNothing(t *testing.T) {
	w := newFullWorld(t)
	for kind, want := range map[string]int64{"set": 93_000, "hash": 93_000, "list": 128_000, "zset": 54_000, "string": wire.ValueBytesMax - 1} {
		a := w.t.Query(&wire.KeyQuery{Ops: []*wire.KeyOp{op(length, kind, kind)}}, w.now, w.now)
		if got := a.GetReplies()[0].GetNumber(); got != want || a.GetWork() > 2*workOp {
			t.Errorf("the %s has the length %d, which took the work %d", kind, got, a.GetWork())
		}
	}
}

// Each operation on a value of the largest size runs by itself. A thousand of them are refused
// together and change nothing, whatever came before them in the write.
func TestWorkIsBounded(t *testing.T) {
	w := newFullWorld(t)
	withFlags := func(o *wire.KeyOp, flags uint32) *wire.KeyOp { o.Flags = flags; return o }
	for name, ops := range map[string][]*wire.KeyOp{
		"SMEMBERS": {op(smembers, "set")},
		"HGETALL":  {op(hgetall, "hash")},
		"LRANGE":   {Range{Last: -1}.Op(lrange, []byte("list"), 0)},
		"GET":      {op(get, "string")},
		"SPOP":     {withFlags(op(spop, "set"), 1)},
		"LREM":     {op(lrem, "list", "x")},
		"LPUSH":    {op(lpush, "list", ""), Range{}.Op(lcut, []byte("list"), 0)},
		"ZINCRBY":  {withFlags(op(zadd, "zset", string(PackScore(1)), "m"), ScoreAdd), op(wire.KeyOpKind_KEY_OP_KIND_ZRANK, "zset", "m")},
		"HSET":     {op(hset, "hash", "f", "v"), op(sadd, "set", "m")},
		"EXPIRE":   {lasting(op(expire, "string"), 50*second)},
		"RENAME":   {op(rename, "string", "other"), op(rename, "other", "string")},
		"APPEND":   {op(wire.KeyOpKind_KEY_OP_KIND_APPEND, "string", "")},
		"SCAN":     {op(scan, "", "*"+strings.Repeat("?", 2000))},
		"FLUSH":    {op(flush, ""), op(set, "k", "v")},
	} {
		before := w.t.Snapshot()
		many := slices.Concat([]*wire.KeyOp{op(set, "new", "v"), op(del, "new"), op(publish, "news", "x")}, slices.Repeat(ops, 1000))
		w.t.TakeEvents()
		if !RefusedForCost(w.write(many...)) {
			t.Fatalf("%s: a thousand are not refused", name)
		}
		if w.t.UsedBytes() != before.UsedBytes() || w.t.history.hash() != before.history.hash() || len(w.t.TakeEvents()) > 0 {
			t.Errorf("%s: the refused write has changed the table", name)
		}
		if name != "FLUSH" && RefusedForCost(w.write(ops...)) {
			t.Errorf("%s is refused by itself", name)
		}
	}
	w.reload()
}

// Work is refused before it is done, so a small allowance keeps an operation cheap.
func TestAnAllowanceIsKept(t *testing.T) {
	w := newFullWorld(t)
	ops := []*wire.KeyOp{op(smembers, "set")}
	q := &wire.KeyQuery{Ops: ops, WorkMax: DefaultWorkLimit(ops)}
	allocs := testing.AllocsPerRun(1, func() {
		if a := w.t.Query(q, w.now, w.now); !RefusedForCost(a.GetReplies()) || a.GetWork() < 93_000*workItem {
			t.Errorf("the answer is %v, with the work %d", a.GetReplies()[0].GetCode(), a.GetWork())
		}
	})
	if allocs > 20 {
		t.Errorf("the refusal took %v allocations", allocs)
	}
}

func TestASweepIsBoundedByItsBytes(t *testing.T) {
	w := newWorld(t)
	for i := range 12 {
		w.write(lasting(op(set, fmt.Sprint(i), strings.Repeat("v", 1000<<10)), second))
	}
	if n := len(expired(w.t, w.now+second)); n != 5 {
		t.Errorf("%d large keys went at one time", n)
	}
}

// A write that claims to repeat another does not get its answer for less work.
func TestARepeatedWriteNeedsItsAllowance(t *testing.T) {
	w := newWorld(t)
	ops := []*wire.KeyOp{op(sadd, "s", shortNames(1000, nil, nil)...), op(smembers, "s")}
	w.write(ops...)
	for _, again := range []*wire.KeyWrite{{Ops: ops, WorkMax: 1000}, {Ops: ops[:1]}} {
		again.Writer, again.Seq = 1, w.seq
		if _, code := w.t.Apply(again, w.pos+1, w.now, spare); code != wire.Code_BAD_REQUEST {
			t.Errorf("the write is answered with %v", code)
		}
	}
}
