package table

import "github.com/cespare/xxhash/v2"

// Former describes the row that a change replaces.
type Former struct {
	ValueHash uint64 // HashValue of its encoding
	Charge    int
}

// HashValue returns the hash of a row's encoding.
func HashValue(value []byte) uint64 { return xxhash.Sum64(value) }

// PutBlind is Put without a read. former describes the row with the same key, or is nil if there is none. Nothing checks
// that: with a wrong description the space no longer has the hash of its rows.
//
// The table lies in spaces, and has no index, sum or expiry.
func (p Rows[V]) PutBlind(w Writable, v *V, former *Former) {
	tx := w.writer()
	p.space.allocate(tx)
	relative, value := p.beginBlind(tx, v, former), p.t.encodeIn(tx, v)
	p.space.add(relative, value, p.t.charge(v))
	if former == nil {
		tx.engine.Insert(tx.fullKey, value)
	} else {
		tx.engine.Set(tx.fullKey, value)
	}
}

// DeleteBlind is like PutBlind for Delete. The row must exist.
func (p Rows[V]) DeleteBlind(w Writable, v *V, former *Former) {
	tx := w.writer()
	p.beginBlind(tx, v, former)
	tx.engine.Delete(tx.fullKey)
}

// beginBlind sets tx.fullKey, and takes the former row out of the space's tally. It returns the key without the space.
func (p Rows[V]) beginBlind(tx *Tx, v *V, former *Former) (relative Key) {
	prefix := p.space.prefix(tx.fullKey[:0])
	tx.fullKey = p.t.Key(append(prefix, p.t.ID), v)
	relative = tx.fullKey[len(prefix):]
	if former != nil {
		p.space.addHashed(hashRow(relative, former.ValueHash), -former.Charge)
	}
	return relative
}
