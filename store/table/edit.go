package table

import "slices"

const (
	// decodedBytesMax bounds the memory of the rows that Edit keeps decoded: about 60,000 headers of sessions.
	decodedBytesMax = 64 << 20
	// A decoded row counts twice its encoding, and this many bytes.
	decodedOverheadBytes = 768
)

// decodedRows holds the rows that Edit has returned, so that the next change need not decode them. No result depends on it.
type decodedRows struct {
	byKey map[string]*decodedRow // by the key in the engine
	bytes int
}

// decodedRow is a row, and what follows from the row as the engine holds it.
type decodedRow struct {
	row          any
	size, charge int // size is that of its encoding
	hash         uint64
	derived      derived
}

func (r *decodedRow) bytes() int { return 2*r.size + decodedOverheadBytes }

// add adds a row. It first drops all rows if they exceed the bound.
func (d *decodedRows) add(key Key, r *decodedRow) {
	if d.bytes > decodedBytesMax {
		clear(d.byKey)
		d.bytes = 0
	}
	d.byKey[string(key)], d.bytes = r, d.bytes+r.bytes()
}

func (d *decodedRows) drop(key Key) {
	if r := d.byKey[string(key)]; r != nil {
		delete(d.byKey, string(key))
		d.bytes -= r.bytes()
	}
}

// Edit is Get for a row that the caller may change. The table has Hot. The caller puts or deletes the row before it calls
// Edit for it again, and must not use it afterwards.
func (t *Table[V]) Edit(w Writable, key Key) *V {
	tx, p := w.writer(), t.In(nil)
	tx.fullKey = p.fullKey(tx.fullKey[:0], key)
	if r := tx.decoded.byKey[string(tx.fullKey)]; r != nil {
		return r.row.(*V)
	}
	value, ok := tx.engine.Get(tx.fullKey)
	if !ok {
		return nil
	}
	v := t.mustDecode(&tx.coder, tx.fullKey[1:], value)
	tx.derived[0] = p.derive(tx.derived[0], tx.fullKey[1:], v)
	hash := hashRow(tx.fullKey, HashValue(value))
	tx.decoded.add(tx.fullKey, &decodedRow{v, len(value), t.charge(v), hash, slices.Clone(tx.derived[0])})
	return v
}

// Peek is Get for a caller that neither modifies nor keeps the row. It decodes nothing if Edit keeps the row.
func (t *Table[V]) Peek(r Readable, key Key) *V {
	if decoded := r.reader().decoded; decoded != nil {
		if kept := decoded.byKey[string(t.In(nil).fullKey(NewKey(), key))]; kept != nil {
			return kept.row.(*V)
		}
	}
	return t.Get(r, key)
}

// putDecoded is Put for a row that Edit still keeps. It reports false, and changes nothing, for any other row.
func (t *Table[V]) putDecoded(tx *Tx, v *V) bool {
	tx.fullKey = t.Key(append(tx.fullKey[:0], t.ID), v)
	r := tx.decoded.byKey[string(tx.fullKey)]
	if r == nil || r.row != any(v) {
		return false
	}
	value, charge := t.encodeIn(tx, v), t.charge(v)
	hash := hashRow(tx.fullKey, HashValue(value))
	tx.engine.Set(tx.fullKey, value)
	tx.r.totals.addHashed(r.hash, -r.charge)
	tx.r.totals.addHashed(hash, charge)
	tx.derived[0] = t.In(nil).derive(tx.derived[0], tx.fullKey[1:], v)
	t.In(nil).updateDerived(tx, r.derived, tx.derived[0])
	if !t.Hot(v) {
		tx.decoded.drop(tx.fullKey)
		return true
	}
	tx.decoded.bytes += 2 * (len(value) - r.size)
	*r = decodedRow{v, len(value), charge, hash, append(r.derived[:0], tx.derived[0]...)}
	return true
}
