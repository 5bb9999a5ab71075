package table

import "github.com/cespare/xxhash/v2"

// Former describes the stored row that PutBlind or DeleteBlind replaces. With this description they can update the hash
// and the byte count of a Space without reading the row.
type Former struct {
	ValueHash uint64 // HashValue of the row's encoding
	Charge    int    // the result of Table.Charge for the row
}

// HashValue returns the hash of a row's encoding.
func HashValue(value []byte) uint64 { return xxhash.Sum64(value) }

// PutBlind stores a row without reading the row that it replaces, which saves a read from disk. The caller describes
// the replaced row in former, or passes nil if the key is new. Nothing checks the description. If it is wrong, the hash
// that the Space records no longer matches its rows.
//
// The table must be declared with InSpace, and must have no index, sum or expiry.
func (p Rows[V]) PutBlind(w Writable, v *V, former *Former) { p.rows.putBlind(w.writer(), v, former) }

func (p rows) putBlind(tx *Tx, v any, former *Former) {
	p.space.allocate(tx)
	relative, value := p.beginBlind(tx, v, former), p.t.encodeIn(tx, v)
	p.space.add(relative, value, p.t.charge(v))
	if former == nil {
		tx.engine.Insert(tx.fullKey, value)
	} else {
		tx.engine.Set(tx.fullKey, value)
	}
}

// DeleteBlind deletes the row that has the key of v, without reading it. The row must exist, and former must describe
// it. The restrictions of PutBlind apply.
func (p Rows[V]) DeleteBlind(w Writable, v *V, former *Former) {
	p.rows.deleteBlind(w.writer(), v, former)
}

func (p rows) deleteBlind(tx *Tx, v any, former *Former) {
	p.beginBlind(tx, v, former)
	tx.engine.Delete(tx.fullKey)
}

// beginBlind does the part that PutBlind and DeleteBlind share. It builds the row's engine key in tx.fullKey, and
// subtracts the replaced row, if any, from the hash and the byte count of the Space. It returns the engine key without
// the prefix of the Space.
func (p rows) beginBlind(tx *Tx, v any, former *Former) (relative Key) {
	prefix := p.space.prefix(tx.fullKey[:0])
	tx.fullKey = p.t.key(append(prefix, p.t.id), v)
	relative = tx.fullKey[len(prefix):]
	if former != nil {
		p.space.addHashed(hashRow(relative, former.ValueHash), -former.Charge)
	}
	return relative
}
