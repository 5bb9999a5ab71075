package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// One application at its quota can still delete and shrink its keys, and the others go on.
func TestAQuotaBoundsItsPrefixAlone(t *testing.T) {
	w := newWorld(t)
	w.write(op(set, "shop:old", strings.Repeat("v", 1000)), op(set, "shop:cut", strings.Repeat("v", 1000)))
	w.t.SetQuota(&wire.KeyQuota{Prefix: "shop:", Bytes: 3000})
	w.t.SetQuota(&wire.KeyQuota{Prefix: "shop:b", Bytes: 200})
	refused := func(want bool, ops ...*wire.KeyOp) {
		t.Helper()
		for _, r := range w.write(ops...) {
			if over := r.GetCode() == wire.Code_BUDGET_EXCEEDED; over != want {
				t.Errorf("%v is answered with %v", ops, r)
			}
		}
		if want && len(ops) > 1 && w.t.Len() != 2 {
			t.Errorf("%d keys after %v", w.t.Len(), ops)
		}
	}
	large := strings.Repeat("v", 1000)
	refused(true, op(set, "shop:new", large))
	refused(true, op(hset, "shop:h", "f", large))
	refused(true, op(sadd, "shop:s", large))
	refused(true, op(rename, "shop:old", "shop:"+large[:500]))
	refused(true, op(del, "shop:old"), op(set, "shop:a", large), op(set, "shop:b", large))
	refused(true, op(set, "shop:b", large[:200]))
	refused(false, op(set, "shop:cut", "v"), lasting(op(expire, "shop:old"), second))
	refused(false, op(set, "blog:a", large), op(hset, "blog:h", "f", large))
	refused(false, op(hset, "shop:h", "f", large), op(hset, "shop:h", "f", large[:900], "g", "v"))
	refused(true, op(hset, "shop:h", "g", large))
	refused(false, op(flush, ""), op(set, "shop:new", large))
	w.t.SetQuota(&wire.KeyQuota{Prefix: "shop:", Bytes: 0})
	refused(false, op(set, "shop:more", large+large+large))
}

// What a quota counts follows from the keys, whatever was done to them.
func TestQuotasCountTheirKeys(t *testing.T) {
	w := newWorld(t)
	rng := rand.New(rand.NewPCG(1, 2))
	prefixes := []string{"", "a", "ab", "b"}
	for _, p := range prefixes {
		w.t.SetQuota(&wire.KeyQuota{Prefix: p, Bytes: 2000})
	}
	for range 2000 {
		var ops []*wire.KeyOp
		for range 1 + rng.IntN(3) {
			key := []string{"a", "ab", "abc", "b", "c"}[rng.IntN(5)]
			text := strings.Repeat("v", rng.IntN(300))
			ops = append(ops, []*wire.KeyOp{
				op(set, key, text), lasting(op(set, key, text), second), op(del, key), op(hset, key, text, text), op(hdel, key, text),
				op(sadd, key, text, "m"), {Kind: spop, Key: []byte(key), Flags: 1}, op(rename, key, "ab"), op(flush, ""),
			}[rng.IntN(9)])
		}
		w.now += second / 4
		w.write(ops...)
		_, counted := w.t.Quotas()
		fresh := w.t.Snapshot()
		for _, p := range prefixes {
			fresh.SetQuota(&wire.KeyQuota{Prefix: p, Bytes: 2000})
		}
		_, want := fresh.Quotas()
		for i, p := range prefixes {
			if counted[i] != want[i] || counted[i] > 2000 {
				t.Fatalf("after %v the keys with %q hold %d bytes, counted as %d", ops, p, want[i], counted[i])
			}
		}
	}
}

// Keys are counted for a new quota in many steps. Meanwhile they change, and nodes restart.
func TestAQuotaCountsManyKeys(t *testing.T) {
	w := newWorld(t)
	const steps = 4
	for i := range steps * countMax / 1024 {
		var ops []*wire.KeyOp
		for j := range 1024 {
			ops = append(ops, op(set, fmt.Sprint("k", i*1024+j), "v"))
		}
		w.write(ops...)
	}
	w.t.SetQuota(&wire.KeyQuota{Prefix: "k", Bytes: spare})
	for i := range steps {
		if list, _ := w.t.Quotas(); (list[0].GetNext() == 0) != (i == steps-1) {
			t.Errorf("after step %d the quota is %v", i, list[0])
		}
		w.write(op(del, fmt.Sprint("k", i)), op(set, fmt.Sprint("k", steps+i), "longer"), op(set, fmt.Sprint("k new", i), "v"))
		w.reload()
	}
	if _, used := w.t.Quotas(); used[0] != w.t.UsedBytes() {
		t.Errorf("%d bytes are counted, %d are there", used[0], w.t.UsedBytes())
	}
}
