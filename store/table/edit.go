package table

import "bytes"

const (
	// decodedBytesDefault bounds the estimated memory of the cache decodedRows, unless the engine is a sizedEngine.
	// That suffices for the main rows of about 60,000 sessions.
	decodedBytesDefault = 64 << 20
	// decodedOverheadBytes is part of the estimate of a cached row's memory, which is twice the size of its encoding
	// plus this many bytes.
	decodedOverheadBytes = 768
)

// decodedRows caches the rows that Table.Edit has returned, so that the next change of such a row need not decode it
// again. Results are the same whether or not a row is cached.
type decodedRows struct {
	byKey           map[string]*decodedRow // by the key in the engine
	bytes, bytesMax int
	// recalled is the row of Table.Recall, unless its field row is nil. It may come from a summary, so it never enters byKey.
	recalled    decodedRow
	recalledKey Key
}

// sizedEngine is an Engine whose cache follows the node's memory. The decoded rows may take as much again.
type sizedEngine interface{ CacheBytes() int }

func newDecodedRows(e Engine) decodedRows {
	d := decodedRows{byKey: map[string]*decodedRow{}, bytesMax: decodedBytesDefault}
	if sized, ok := e.(sizedEngine); ok {
		d.bytesMax = sized.CacheBytes()
	}
	return d
}

// decodedRow is an entry of the cache decodedRows. The caller of Edit changes row in place. The other fields still
// describe the version in the engine, so that Put can take that version out of the hash, the byte count and the indexes
// without reading it.
type decodedRow struct {
	row          any
	size, charge int // size is the length of the row's encoding
	hash         uint64
	derived      derived
}

func (r *decodedRow) bytes() int { return 2*r.size + decodedOverheadBytes }

// find returns the cached row with an engine key, or nil.
func (d *decodedRows) find(key Key) *decodedRow {
	if d.recalled.row != nil && bytes.Equal(key, d.recalledKey) {
		return &d.recalled
	}
	return d.byKey[string(key)]
}

// add caches a row under its engine key. If the cache is full, add empties it first.
func (d *decodedRows) add(key Key, r *decodedRow) {
	if d.bytes > d.bytesMax {
		d.empty()
	}
	d.byKey[string(key)], d.bytes = r, d.bytes+r.bytes()
}

func (d *decodedRows) empty() {
	clear(d.byKey)
	d.bytes = 0
	d.recalled.row = nil
}

func (d *decodedRows) drop(key Key) {
	switch r := d.find(key); r {
	case nil:
	case &d.recalled:
		r.row = nil
	default:
		delete(d.byKey, string(key))
		d.bytes -= r.bytes()
	}
}

// describe returns the decodedRow, without its size, for the stored row v with the given engine key and hash. It reuses buffer.
func (t *schema) describe(tx *Tx, key Key, v any, hash uint64, buffer derived) decodedRow {
	tx.derived[0] = t.in(nil).derive(tx.derived[0], tx.r.totals.level, key[1:], v)
	return decodedRow{row: v, charge: t.charge(v), hash: hash, derived: append(buffer[:0], tx.derived[0]...)}
}

// Edit returns the row with the given key for the caller to modify, or nil if there is none. Unlike Get it caches the
// decoded row, so the table must be declared with Hot. The caller must pass the row to Put or Delete before it calls
// Edit with the same key again, and must not use the row after that Put or Delete.
func (t *Table[V]) Edit(w Writable, key Key) *V { return typed[*V](t.schema.edit(w.writer(), key)) }

func (t *schema) edit(tx *Tx, key Key) any {
	tx.fullKey = t.in(nil).fullKey(tx.fullKey[:0], key)
	if r := tx.decoded.find(tx.fullKey); r != nil {
		return r.row
	}
	value, ok := tx.engine.Get(tx.fullKey)
	if !ok {
		return nil
	}
	v := t.mustDecode(&tx.coder, tx.fullKey[1:], value)
	r := t.describe(tx, tx.fullKey, v, hashRow(tx.fullKey, HashValue(value)), nil)
	r.size = len(value)
	tx.decoded.add(tx.fullKey, &r)
	return v
}

// Peek returns the row with the given key, or nil. If Edit has cached the row, Peek returns the cached row instead of
// decoding a copy, so the caller must neither modify nor keep the result.
func (t *Table[V]) Peek(r Readable, key Key) *V { return typed[*V](t.schema.peek(r, key)) }

func (t *schema) peek(r Readable, key Key) any {
	if decoded := r.reader().decoded; decoded != nil {
		if kept := decoded.find(t.in(nil).fullKey(NewKey(), key)); kept != nil {
			return kept.row
		}
	}
	return t.in(nil).get(r, key)
}

// putDecoded is the fast path of Put for a row that Edit has returned and still caches: it stores the row without
// reading the former version. For any other row it changes nothing and returns false.
func (t *schema) putDecoded(tx *Tx, v any) bool {
	tx.fullKey = t.key(append(tx.fullKey[:0], t.id), v)
	r := tx.decoded.find(tx.fullKey)
	if r == nil || r.row != v {
		return false
	}
	value, charge := t.encodeIn(tx, v), t.charge(v)
	hash := hashRow(tx.fullKey, HashValue(value))
	tx.engine.Set(tx.fullKey, value)
	tx.r.totals.addHashed(r.hash, -r.charge)
	tx.r.totals.addHashed(hash, charge)
	tx.derived[0] = t.in(nil).derive(tx.derived[0], tx.r.totals.level, tx.fullKey[1:], v)
	t.in(nil).updateDerived(tx, r.derived, tx.derived[0])
	if t.isSummarized(tx, v) {
		t.summarize(tx, v, hash)
	}
	if !t.hot(v) || r == &tx.decoded.recalled {
		tx.decoded.drop(tx.fullKey)
		return true
	}
	tx.decoded.bytes += 2 * (len(value) - r.size)
	*r = decodedRow{v, len(value), charge, hash, append(r.derived[:0], tx.derived[0]...)}
	return true
}
