// Package keyspace holds the keys that gateways serve, for example those of
// clients that speak the Redis protocol. A Table is part of the replicated state:
// it has no clock, no randomness and no map order, so every replica computes the
// same. Sessions of package store have an owner; a key has none. Each write is
// decided by its place in the log, and each read by the leader's state.
package keyspace

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// overhead is what a key is charged besides its record: its places in the trees.
const overhead = wire.EntryOverheadBytes

// Table is the key space. It is single-threaded like the store that holds it:
// queries may run beside each other, but not beside Apply or Copy.
type Table struct {
	rows    *btree.BTreeG[row]
	expiry  deadlines
	writers map[uint64]*writer
	// userBytes is what the answers take that are kept for writers of users.
	userBytes int
	// sum is the xor of the hashes of all rows and of all that writers hold.
	sum  uint64
	used uint64
	// quotas are by rising prefix.
	quotas []quota
	// Level is the cluster's feature level: Apply does what all its nodes do.
	Level uint32
	// events are those that TakeEvents has not returned yet.
	events []Event
	// scratch is where records are packed. Under Apply only.
	scratch []byte
}

// row is a key. hash is that of the key and orders the table, so that a number can
// say how far a scan has come. rec is the packed record; see item.
type row struct {
	hash uint64
	rec  string
}

// New returns an empty table.
func New() *Table {
	return &Table{
		rows:    btree.NewBTreeGOptions(lessRow, btree.Options{NoLocks: true}),
		expiry:  newDeadlines(),
		writers: map[uint64]*writer{},
		Level:   wire.FeatureLevel,
	}
}

func lessRow(a, b row) bool {
	if a.hash != b.hash {
		return a.hash < b.hash
	}
	return keyOf(a.rec) < keyOf(b.rec)
}

// A record is: kind, expiry, TTL, length of the key, key, value.
const (
	kindString = 's'
	kindHash   = 'h'
	kindSet    = 'm' // a hash whose fields, the members, have no values
	kindList   = 'l' // see ordered
	kindSorted = 'z'

	atExpires = 1
	atTTL     = atExpires + 8
	atLength  = atTTL + 8
	atKey     = atLength + 2
)

// item is a record, unpacked. Its strings share the record's memory.
type item struct {
	kind       byte
	expires    uint64 // log time, 0: never
	ttl        uint64 // as it was asked for last
	key, value string
}

func keyLength(rec string) int { return int(rec[atLength])<<8 | int(rec[atLength+1]) }

func keyOf(rec string) string { return rec[atKey : atKey+keyLength(rec)] }

func uint64At(rec string, at int) (v uint64) {
	for i := range 8 {
		v = v<<8 | uint64(rec[at+i])
	}
	return v
}

func unpack(rec string) item {
	key := keyOf(rec)
	return item{
		kind: rec[0], expires: uint64At(rec, atExpires), ttl: uint64At(rec, atTTL),
		key: key, value: rec[atKey+len(key):],
	}
}

func (i *item) pack(b []byte) []byte {
	b = append(b, i.kind)
	b = binary.BigEndian.AppendUint64(b, i.expires)
	b = binary.BigEndian.AppendUint64(b, i.ttl)
	b = binary.BigEndian.AppendUint16(b, uint16(len(i.key)))
	b = append(b, i.key...)
	return append(b, i.value...)
}

// find returns the row of a key, whether it has expired or not.
func (t *Table) find(key []byte) (row, bool) {
	if len(key) > wire.KeyBytesMax {
		return row{}, false
	}
	// The search key is a record without a value.
	var space [atKey + 128]byte
	seek := binary.BigEndian.AppendUint16(space[:atLength], uint16(len(key)))
	return t.rows.Get(row{hash: xxhash.Sum64(key), rec: string(append(seek, key...))})
}

// put makes i the row of its key, in place of old, if there is one.
func (t *Table) put(i item, old row, replaces bool) {
	if replaces {
		t.remove(old)
	}
	t.scratch = i.pack(t.scratch[:0])
	t.insert(row{hash: xxhash.Sum64String(i.key), rec: string(t.scratch)})
}

func (t *Table) insert(r row) {
	t.rows.Set(r)
	if us := uint64At(r.rec, atExpires); us != 0 {
		t.expiry.add(deadline{us, r.hash})
	}
	t.sum ^= xxhash.Sum64String(r.rec)
	t.count(r, charge(r.rec))
}

func (t *Table) remove(r row) {
	t.rows.Delete(r)
	if us := uint64At(r.rec, atExpires); us != 0 {
		t.expiry.remove(deadline{us, r.hash})
	}
	t.sum ^= xxhash.Sum64String(r.rec)
	t.count(r, -charge(r.rec))
}

func charge(rec string) uint64 { return uint64(len(rec) + overhead) }

// flush removes all keys.
func (t *Table) flush() {
	fresh := New()
	for _, w := range t.writers { // a sum: order does not matter
		fresh.sum ^= w.hash()
	}
	t.rows, t.expiry, t.sum, t.used = fresh.rows, fresh.expiry, fresh.sum, 0
	for i := range t.quotas {
		t.quotas[i].used = 0
	}
}

// Len returns the number of keys.
func (t *Table) Len() int { return t.rows.Len() }

// Sum returns the table's part of the state hash.
func (t *Table) Sum() uint64 { return t.sum }

// Used returns what the keys are charged against the byte budget.
func (t *Table) Used() uint64 { return t.used }

// Copy returns the table as it is now. It costs what writers have under way, not
// what the table holds. The copy is to be read only.
func (t *Table) Copy() *Table {
	c := &Table{rows: t.rows.Copy(), writers: make(map[uint64]*writer, len(t.writers)), sum: t.sum, used: t.used}
	for id, w := range t.writers {
		c.writers[id] = w.clone()
	}
	return c
}

// Rows calls fn with each key in the table's order until it returns false. A row is valid
// until fn returns: a snapshot of a million keys would leave as many to the collector.
func (t *Table) Rows(fn func(*wire.KeyRow) bool) {
	k := &wire.KeyRow{}
	t.rows.Scan(func(r row) bool {
		i := unpack(r.rec)
		k.Key, k.Value = append(k.Key[:0], i.key...), append(k.Value[:0], i.value...)
		k.Hash, k.Set, k.List, k.SortedSet = i.kind == kindHash, i.kind == kindSet, i.kind == kindList, i.kind == kindSorted
		k.ExpiresUs, k.TtlUs = i.expires, i.ttl
		return fn(k)
	})
}

// Load adds a key of a snapshot. It reports false if the key is there already, is
// out of bounds, or holds fields that cannot be read.
func (t *Table) Load(p *wire.KeyRow) bool {
	i := item{kind: kindString, expires: p.GetExpiresUs(), ttl: p.GetTtlUs(), key: string(p.GetKey()), value: string(p.GetValue())}
	for _, k := range [...]struct {
		is   bool
		kind byte
	}{{p.GetHash(), kindHash}, {p.GetSet(), kindSet}, {p.GetList(), kindList}, {p.GetSortedSet(), kindSorted}} {
		switch {
		case k.is && i.kind != kindString:
			return false
		case k.is:
			i.kind = k.kind
		}
	}
	if checkSize(p.GetKey(), len(i.value)) != wire.Code_OK {
		return false
	}
	if !i.readable() {
		return false
	}
	if _, ok := t.find(p.GetKey()); ok {
		return false
	}
	t.put(i, row{}, false)
	return true
}

func checkSize(key []byte, value int) wire.Code {
	switch {
	case len(key) == 0 || len(key) > wire.KeyBytesMax:
		return wire.Code_BAD_KEY
	case value > wire.ValueBytesMax:
		return wire.Code_VALUE_TOO_LARGE
	}
	return wire.Code_OK
}

// field is one of a hash's.
type field struct {
	name, value string
	gone        bool // see edit
}

// size returns how many bytes the packed field has.
func (f field) size() int { return 8 + len(f.name) + len(f.value) }

// readable reports whether the fields of i can be read, if it should have any.
func (i *item) readable() bool {
	if i.kind == kindString {
		return true
	}
	list, ok := parseFields(i.value)
	return ok && (i.kind != kindSorted || !slices.ContainsFunc(list, func(f field) bool { return len(f.value) != scoreBytes }))
}

func parseFields(s string) ([]field, bool) {
	count, left := 0, s
	for ok := true; ok; count++ {
		_, left, ok = cutField(left)
	}
	list := make([]field, 0, count) // with room for one more
	for len(s) > 0 {
		f, rest, ok := cutField(s)
		if !ok {
			return nil, false
		}
		list, s = append(list, f), rest
	}
	return list, true
}

// cutField returns the first field. Not ok: there is none that can be read, and rest is empty.
func cutField(s string) (f field, rest string, ok bool) {
	if f.name, rest, ok = cut(s); ok {
		f.value, rest, ok = cut(rest)
	}
	return f, rest, ok
}

func cut(s string) (part, rest string, ok bool) {
	if len(s) < 4 {
		return "", "", false
	}
	n := int(s[0])<<24 | int(s[1])<<16 | int(s[2])<<8 | int(s[3])
	if n > len(s)-4 {
		return "", "", false
	}
	return s[4 : 4+n], s[4+n:], true
}

func joinFields(list []field) string {
	size := 0
	for _, f := range list {
		size += f.size()
	}
	var b strings.Builder
	b.Grow(size)
	var n [4]byte
	for _, f := range list {
		if f.gone {
			continue
		}
		for _, part := range [...]string{f.name, f.value} {
			binary.BigEndian.PutUint32(n[:], uint32(len(part)))
			b.Write(n[:])
			b.WriteString(part)
		}
	}
	return b.String()
}
