package keyspace

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// expired sweeps once and returns the keys that went.
func expired(t *Table, now uint64) (keys []string) {
	t.TakeEvents()
	t.RemoveExpired(now)
	for _, e := range t.TakeEvents() {
		keys = append(keys, e.Key)
	}
	return keys
}

// TestOrderOfExpiry: keys go by the end of their TTL, then in the order of the table, and sweepMax at
// a time.
func TestOrderOfExpiry(t *testing.T) {
	w := newWorld(t)
	want := []string{"z"}
	ops := []*wire.KeyOp{lasting(op(set, "z", "v"), second), lasting(op(set, "a", "v"), 3*second), lasting(op(set, "b", "v"), 5*second)}
	for i := range sweepMax + 10 {
		want = append(want, fmt.Sprintf("k%04d", i))
		ops = append(ops, lasting(op(set, want[i+1], "v"), 2*second))
	}
	slices.SortFunc(want[1:], func(a, b string) int { return cmp.Compare(hashKey([]byte(a)), hashKey([]byte(b))) })
	want = append(want, "a")
	w.write(ops...)
	for _, part := range [][]string{want[:sweepMax], want[sweepMax:], nil} {
		if got := expired(w.t, w.now+4*second); !slices.Equal(got, part) {
			t.Fatalf("%d keys went, want %d in their order", len(got), len(part))
		}
	}
}

// TestExpiryOfEqualHashes: keys that share a hash expire each at its own time, whichever of the
// others is deleted before.
func TestExpiryOfEqualHashes(t *testing.T) {
	table, rows := New(), map[string]row{}
	for key, us := range map[string]uint64{"a": 5, "b": 5, "c": 5, "d": 5, "e": 9, "f": 0} {
		i := item{kind: kindString, key: key, expires: us}
		rows[key] = row{hash: 7, rec: string(i.packHead(nil)) + i.value}
		table.insertRow(rows[key])
	}
	table.removeRow(rows["b"])
	table.removeRow(rows["c"])
	if got := expired(table, 5); !slices.Equal(got, []string{"a", "d"}) {
		t.Errorf("at 5 went %v, want a and d", got)
	}
	if got := expired(table, 100); !slices.Equal(got, []string{"e"}) {
		t.Errorf("at 100 went %v, want e", got)
	}
	if _, ok := table.NextDeadline(); ok || table.Len() != 1 || len(table.expiry.more) > 0 {
		t.Errorf("%d keys and deadlines (%v) are left, want f alone", table.Len(), ok)
	}
}
