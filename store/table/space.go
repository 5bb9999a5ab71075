package table

import (
	"fmt"
	"iter"
	"slices"
)

// spacePrefixMax bounds the bytes that the keys of a space begin with.
const spacePrefixMax = 1 + 9

// Space is a range of keys that holds the rows of one session, of any number of tables. The zero value is empty.
//
// A space is a field of a row, its holder, and has the hash and the charge of its rows. They count towards the
// totals only through the holder's encoding and Charge. So a space leaves the state when its holder does, and each
// node deletes the rows later. A space may pass from one holder to another without any change of its rows.
type Space struct {
	id uint64 // 0 until the space has had a row
	tally
	holder string
}

// Code passes the space to a Coder. holder is the name that indexes and Sweep report for the space.
func (s *Space) Code(c *Coder, holder string) {
	s.holder = holder
	c.Uint(&s.id)
	if s.id != 0 {
		c.Uint(&s.hash)
		c.Uint(&s.bytes)
	}
}

// Holder returns the name that Code was given. s may be nil.
func (s *Space) Holder() string {
	if s == nil {
		return ""
	}
	return s.holder
}

// Number returns the space's number in this cell, which is never used again, or 0 if it has had no row.
func (s *Space) Number() uint64 { return s.id }

// Bytes returns the charge of the space's rows.
func (s *Space) Bytes() int { return int(s.bytes) }

// Hash returns a hash of the space's rows. It is 0 for an empty space, and does not depend on the cell.
func (s *Space) Hash() uint64 { return s.hash }

// HasSameRows reports whether two spaces have the same hash and the same charge.
func (s *Space) HasSameRows(other *Space) bool { return s.tally == other.tally }

// TakeOver gives s the rows of from, whose holder the caller deletes. It does not drop the rows of s.
func (s *Space) TakeOver(from *Space) { s.id, s.tally = from.id, from.tally }

// allocate gives the space a number, if it has none.
func (s *Space) allocate(tx *Tx) {
	if s.id == 0 {
		tx.r.totals.lastSpace++
		s.id = tx.r.totals.lastSpace
	}
}

// prefix appends to k the bytes with which the space's keys begin. s may be nil.
func (s *Space) prefix(k Key) Key {
	if s == nil {
		return k
	}
	return append(k, spacesID).Uint(s.id)
}

// Suspend takes the space's rows out of all indexes and sums, and keeps them from expiring. A suspended space must not
// be changed. The cost grows only with the rows of the tables that have an index, a sum or an expiry.
func (s *Space) Suspend(w Writable) {
	for _, t := range tables {
		t.suspend(w.writer(), s)
	}
}

func (t *Table[V]) suspend(tx *Tx, in *Space) {
	if !t.InSpace || !t.hasDerived() || in.id == 0 {
		return
	}
	for _, v := range slices.Collect(t.In(in).All(&tx.r)) {
		t.In(in).reindex(tx, t.Key(NewKey(), v), v, nil)
	}
}

// Resume undoes Suspend for a space whose rows have the times of another log, and converts them.
func (s *Space) Resume(w Writable, shift Shift) {
	for _, t := range tables {
		t.resume(w.writer(), s, shift)
	}
}

func (t *Table[V]) resume(tx *Tx, in *Space, s Shift) {
	if !t.InSpace || !t.hasDerived() && t.Rebase == nil || in.id == 0 {
		return
	}
	for _, v := range slices.Collect(t.In(in).All(&tx.r)) {
		t.In(in).reindex(tx, t.Key(NewKey(), v), nil, v)
		t.rebase(v, s)
		t.In(in).Put(tx, v)
	}
}

// Drop empties a suspended space in constant time.
func (s *Space) Drop(w Writable) {
	if s.id != 0 {
		w.writer().engine.Discard(s.prefix(nil))
	}
	*s = Space{holder: s.holder}
}

// Row is a row in its encoded form. Its key begins with the id of its table.
type Row struct{ Key, Value []byte }

// Page returns the rows of the space that follow the key after, until they have maxBytes. more is false if no
// further row follows.
func (s *Space) Page(r Readable, after []byte, maxBytes int) (rows []Row, more bool) {
	for row := range s.RowsAfter(r, after) {
		if maxBytes <= 0 {
			return rows, true
		}
		rows, maxBytes = append(rows, row), maxBytes-len(row.Key)-len(row.Value)
	}
	return rows, false
}

// RowsAfter returns the rows of the space that follow the key after. The loop must not change any table.
func (s *Space) RowsAfter(r Readable, after []byte) iter.Seq[Row] {
	return func(yield func(Row) bool) {
		if s.id != 0 {
			Range{
				From: Key(after).Next(),
			}.scan(
				r.reader().src,
				s.prefix(nil),
				func(key Key, value []byte) bool { return yield(Row{key, value}) },
			)
		}
	}
}

// Value returns the value of the space's Row with a key, and whether there is one.
func (s *Space) Value(r Readable, key []byte) ([]byte, bool) {
	return r.reader().src.Get(append(s.prefix(nil), key...))
}

// Check returns an error unless the row is well formed, and belongs to a table that lies in spaces or, if inSpace is
// not set, to a table that travels.
func (row Row) Check(inSpace bool) error {
	t, err := tableOf(row.Key)
	if err != nil {
		return err
	}
	if d := t.describe(); inSpace && !d.inSpace || !inSpace && !d.travels {
		return fmt.Errorf("the rows of %s do not come from other cells in this way", d.name)
	}
	return t.check(row.Key[1:], row.Value)
}

// Stage adds a row of another cell's Page to a suspended space. A repeat changes nothing. The row has passed Check.
func (s *Space) Stage(w Writable, row Row) {
	_, _, _ = byID[row.Key[0]].putEncoded(w.writer(), s, row.Key[1:], row.Value, false)
}

// Traveling returns the rows of all tables with Travels whose keys lie in [from, to), and follow the row with the key
// after, until they have maxBytes. more is false if no further row follows.
func Traveling(r Readable, from, to Key, after []byte, maxBytes int) (rows []Row, more bool) {
	for _, t := range tables {
		d := t.describe()
		if !d.travels || more {
			continue
		}
		start, end := append(Key{d.id}, from...), append(Key{d.id}, to...)
		if slices.Compare(start, after) <= 0 {
			start = Key(after).Next()
		}
		r.reader().src.Scan(start, end, func(key, value []byte) bool {
			if more = maxBytes <= 0; !more {
				rows, maxBytes = append(rows, Row{key, value}), maxBytes-len(key)-len(value)
			}
			return !more
		})
	}
	return rows, more
}

// Adopt adds a row that Traveling returned in another cell, unless its key exists. The row has passed Check.
func Adopt(w Writable, row Row, s Shift) {
	byID[row.Key[0]].adopt(w.writer(), row.Key[1:], row.Value, s)
}

func (t *Table[V]) adopt(tx *Tx, key Key, value []byte, s Shift) {
	if !t.Has(&tx.r, key) {
		v := t.mustDecode(new(Coder), key, value)
		t.rebase(v, s)
		t.Put(tx, v)
	}
}
