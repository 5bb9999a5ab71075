package keyspace

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// quotasMax bounds the number of quotas, because each write checks all of them.
	quotasMax = 100
	// countMax bounds how many keys are counted for a new quota per log entry, because counting
	// millions at once would stall the cluster.
	countMax = 1 << 14
)

// quota bounds the total bytes of the keys with a prefix. A key counts towards every quota whose
// prefix it has.
type quota struct {
	prefix string
	bytes  uint64
	used   uint64 // bytes of the keys counted so far
	// next is the hash of the key at which counting continues, or 0 if all keys are counted. The keys that existed
	// before the quota are counted in batches, in the order of their hashes.
	next uint64
}

// SetQuota sets the quota of a prefix, or removes it if the bytes are 0. It reports false if there
// are too many quotas. Keys that already exceed the quota stay, but cannot grow.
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
		if q.next == 0 { // otherwise the quota is from a snapshot, whose keys are loaded later
			q.countNextBatch(t, 0)
		}
		t.quotas = slices.Insert(t.quotas, i, q)
	}
	return true
}

// Quotas returns the quotas, sorted by prefix, and the bytes used under each.
func (t *Table) Quotas() (list []*wire.KeyQuota, used []uint64) {
	for _, q := range t.quotas {
		list, used = append(list, &wire.KeyQuota{Prefix: q.prefix, Bytes: q.bytes, Next: q.next}), append(used, q.used)
	}
	return list, used
}

// countNextBatch adds the sizes of existing keys to the usage of a new quota. It examines about countMax keys,
// beginning at the given hash, and sets q.next to the hash at which the next batch begins.
func (q *quota) countNextBatch(t *Table, hash uint64) {
	q.next = 0
	counted, last := 0, hash
	t.rows.Ascend(row{hash: hash, rec: emptyKey}, func(r row) bool {
		if counted++; counted > countMax && r.hash != last {
			q.next = r.hash
			return false
		}
		last = r.hash
		q.addUsageIfCounted(r, chargedBytesOf(r.rec))
		return true
	})
}

func (t *Table) continueQuotaCounts() {
	for i := range t.quotas {
		if q := &t.quotas[i]; q.next != 0 {
			q.countNextBatch(t, q.next)
			return
		}
	}
}

// addUsageIfCounted adds bytes to the quota's usage if the row's key has the quota's prefix. It skips a key that the
// initial count has not reached yet, because countNextBatch will add that key. To subtract n bytes, pass -n, which
// wraps around.
func (q *quota) addUsageIfCounted(r row, bytes uint64) {
	if (q.next == 0 || r.hash < q.next) && strings.HasPrefix(keyOf(r.rec), q.prefix) {
		q.used += bytes
	}
}

// addUsage adds bytes to the usage of the table and of the row's quotas.
func (t *Table) addUsage(r row, bytes uint64) {
	t.used += bytes
	for i := range t.quotas {
		t.quotas[i].addUsageIfCounted(r, bytes)
	}
}

// bytesLeft returns the remaining bytes of the quota, which are negative if it is exceeded.
func (q *quota) bytesLeft() int64 { return int64(min(q.bytes, math.MaxInt64)) - int64(q.used) }

// wouldExceedQuota reports whether growing a key by grown bytes would exceed a quota.
func (t *Table) wouldExceedQuota(key string, grown int64) bool {
	return slices.ContainsFunc(t.quotas, func(q quota) bool { return strings.HasPrefix(key, q.prefix) && grown > q.bytesLeft() })
}
