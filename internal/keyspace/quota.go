package keyspace

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// quotasMax bounds the quotas, as each write looks at all of them.
	quotasMax = 100
	// countMax bounds how many keys are counted for a new quota in one entry of the log: to count
	// millions at once would hold up the cluster.
	countMax = 1 << 14
)

// quota bounds what the keys with a prefix may hold together. A key counts towards each quota
// whose prefix it has.
type quota struct {
	prefix string
	bytes  uint64
	used   uint64 // by the keys that are counted
	next   uint64 // the hash from which on they are not; 0: all are
}

// SetQuota changes the quota of a prefix; without bytes it removes the quota. It reports false if
// there are too many. Keys that are above the quota already stay, and may only shrink.
func (t *Table) SetQuota(p *wire.KeyQuota) bool {
	i, found := slices.BinarySearchFunc(t.quotas, p.GetPrefix(), func(q quota, prefix string) int { return cmp.Compare(q.prefix, prefix) })
	switch {
	case found && p.GetBytes() == 0:
		t.quotas = slices.Delete(t.quotas, i, i+1)
	case found:
		t.quotas[i].bytes = p.GetBytes()
	case p.GetBytes() == 0:
	case len(t.quotas) >= quotasMax:
		return false
	default:
		q := quota{prefix: p.GetPrefix(), bytes: p.GetBytes(), next: p.GetNext()}
		if q.next == 0 { // else it is that of a snapshot, whose keys follow
			q.countFrom(t, 0)
		}
		t.quotas = slices.Insert(t.quotas, i, q)
	}
	return true
}

// Quotas returns the quotas by rising prefix, and what the keys of each hold.
func (t *Table) Quotas() (list []*wire.KeyQuota, used []uint64) {
	for _, q := range t.quotas {
		list, used = append(list, &wire.KeyQuota{Prefix: q.prefix, Bytes: q.bytes, Next: q.next}), append(used, q.used)
	}
	return list, used
}

// countFrom counts the next keys, beginning with a hash.
func (q *quota) countFrom(t *Table, hash uint64) {
	q.next = 0
	counted, last := 0, hash
	t.rows.Ascend(row{hash: hash, rec: emptyKey}, func(r row) bool {
		if counted++; counted > countMax && r.hash != last {
			q.next = r.hash
			return false
		}
		last = r.hash
		q.count(r, charge(r.rec))
		return true
	})
}

func (t *Table) countMore() {
	for i := range t.quotas {
		if q := &t.quotas[i]; q.next != 0 {
			q.countFrom(t, q.next)
			return
		}
	}
}

// count adds bytes to what is used if the quota has counted the key. To subtract n, add -n.
func (q *quota) count(r row, bytes uint64) {
	if (q.next == 0 || r.hash < q.next) && strings.HasPrefix(keyOf(r.rec), q.prefix) {
		q.used += bytes
	}
}

// count adds what a row is charged.
func (t *Table) count(r row, bytes uint64) {
	t.used += bytes
	for i := range t.quotas {
		t.quotas[i].count(r, bytes)
	}
}

// left returns how many bytes the quota has left; negative: its keys hold more than they may.
func (q *quota) left() int64 { return int64(min(q.bytes, math.MaxInt64)) - int64(q.used) }

// overQuota reports whether a key may not grow by so many bytes.
func (t *Table) overQuota(key string, grown int64) bool {
	return slices.ContainsFunc(t.quotas, func(q quota) bool { return strings.HasPrefix(key, q.prefix) && grown > q.left() })
}
