package table

import (
	"fmt"
	"iter"
	"slices"
)

// spacePrefixMax is the maximum length of the prefix that all engine keys of a Space share: the byte spacesID, and the
// space's number.
const spacePrefixMax = 1 + 9

// Space is a range of engine keys that holds rows of one session. The rows may belong to any tables that are declared
// with InSpace. The zero value is an empty space.
//
// A Space is a field of a top-level row, called its holder, and records the hash and the charged bytes of its rows.
// Those rows count towards the state's hash and size only through the holder's encoding and Charge. So deleting the
// holder removes the whole space from the replicated state at once, and each node can delete the rows later. For the
// same reason a space can pass to another holder without any change of its rows.
type Space struct {
	id uint64 // the number in the prefix of the space's keys; 0 until the first row is added
	tally
	holder string
}

// Code encodes or decodes the space's number, hash and byte count, as a field of the row that holds the space. holder
// names that row, usually by a session id. Index.Scan and Sweep report this name for the rows in the space.
func (s *Space) Code(c *Coder, holder string) {
	s.holder = holder
	c.Uint(&s.id)
	if s.id != 0 {
		c.Uint(&s.hash)
		c.Uint(&s.bytes)
	}
}

// Holder returns the name of the row that holds the space, usually a session id, as it was passed to Code. It returns
// "" if s is nil.
func (s *Space) Holder() string {
	if s == nil {
		return ""
	}
	return s.holder
}

// Number returns the number that identifies the space in this cell. Numbers are never reused. A space gets its number
// with its first row, and the result is 0 before that.
func (s *Space) Number() uint64 { return s.id }

// Bytes returns the sum of Table.Charge over the space's rows: the bytes that they count against the storage budgets.
func (s *Space) Bytes() int { return int(s.bytes) }

// Hash returns a hash of the space's rows. It is 0 for an empty space, and does not depend on the cell.
func (s *Space) Hash() uint64 { return s.hash }

// HasSameRows reports whether two spaces hold the same rows, judging by their hashes and byte counts.
func (s *Space) HasSameRows(other *Space) bool { return s.tally == other.tally }

// TakeOver transfers all rows of another space to s, in constant time. The caller must delete the row that holds the
// other space. Rows that s had before are not deleted from the engine.
func (s *Space) TakeOver(from *Space) { s.id, s.tally = from.id, from.tally }

// allocate gives the space a number, if it has none.
func (s *Space) allocate(tx *Tx) {
	if s.id == 0 {
		tx.r.totals.lastSpace++
		s.id = tx.r.totals.lastSpace
	}
}

// prefix appends to k the prefix that all engine keys of the space share. A nil s stands for the top level, which has
// no prefix.
func (s *Space) prefix(k Key) Key {
	if s == nil {
		return k
	}
	return append(k, spacesID).Uint(s.id)
}

// Suspend takes the space's rows out of all indexes and sums, and keeps them from expiring. Call it before the space is
// dropped or exported to another cell. The rows of a suspended space must not be changed with Put or Delete. Suspend
// reads only the rows of tables that have an index, a sum or an expiry.
func (s *Space) Suspend(w Writable) {
	for _, t := range tables {
		t.suspend(w.writer(), s)
	}
}

func (t *schema) suspend(tx *Tx, in *Space) {
	if !t.inSpace || !t.hasDerived() || in.id == 0 {
		return
	}
	for _, v := range t.in(in).collect(&tx.r) {
		t.in(in).reindex(tx, t.key(NewKey(), v), v, nil)
	}
}

// Resume puts the rows of a suspended space back into the indexes and sums, and lets them expire again. It also
// converts their times and log positions with shift, because they refer to the log from which the space was exported.
func (s *Space) Resume(w Writable, shift Shift) {
	for _, t := range tables {
		t.resume(w.writer(), s, shift)
	}
}

func (t *schema) resume(tx *Tx, in *Space, s Shift) {
	needsUpdate := t.hasDerived() || t.rebase != nil
	if !t.inSpace || !needsUpdate || in.id == 0 {
		return
	}
	for _, v := range t.in(in).collect(&tx.r) {
		t.in(in).reindex(tx, t.key(NewKey(), v), nil, v)
		t.shift(v, s)
		t.in(in).put(tx, v)
	}
}

// Drop removes all rows of the space, in constant time. It does not update indexes and sums, so call Suspend first if
// the rows may be in any.
func (s *Space) Drop(w Writable) {
	if s.id != 0 {
		w.writer().engine.Discard(s.prefix(nil))
	}
	*s = Space{holder: s.holder}
}

// Row is a row in its encoded form. Its key begins with the id of its table.
type Row struct{ Key, Value []byte }

// Page returns the next encoded rows of the space, in key order, for a copy to another cell. It begins after the key
// given in after, and stops once keys and values have reached maxBytes, so the last row may exceed that limit. more
// reports whether further rows follow.
func (s *Space) Page(r Readable, after []byte, maxBytes int) (rows []Row, more bool) {
	for row := range s.RowsAfter(r, after) {
		if maxBytes <= 0 {
			return rows, true
		}
		rows, maxBytes = append(rows, row), maxBytes-len(row.Key)-len(row.Value)
	}
	return rows, false
}

// RowsAfter returns the space's encoded rows whose keys are greater than after, in order. The body of the loop must not
// change any table.
func (s *Space) RowsAfter(r Readable, after []byte) iter.Seq[Row] {
	return func(yield func(Row) bool) {
		if s.id != 0 {
			rest := Range{From: Key(after).Next()}
			rest.scan(r.reader().src, s.prefix(nil), func(key Key, value []byte) bool { return yield(Row{key, value}) })
		}
	}
}

// Value returns the encoded value of one row of the space, and whether the row exists. The key begins with the id of
// the row's table, as Row.Key does.
func (s *Space) Value(r Readable, key []byte) ([]byte, bool) {
	return r.reader().src.Get(append(s.prefix(nil), key...))
}

// Check validates a row that another cell has sent. It returns an error if the row is malformed, or belongs to the
// wrong kind of table. If inSpace is set, the table must be declared with InSpace, and otherwise with Travels.
func (row Row) Check(inSpace bool) error {
	t, err := tableOf(row.Key)
	if err != nil {
		return err
	}
	isExpected := t.travels
	if inSpace {
		isExpected = t.inSpace
	}
	if !isExpected {
		return fmt.Errorf("the rows of %s do not come from other cells in this way", t.name)
	}
	_, err = t.parse(row.Key[1:], row.Value)
	return err
}

// Stage adds a row that Page has returned in another cell to s, which collects the rows of a session that is being
// imported. The row enters no index or sum until Resume is called. Adding the same row again changes nothing. The row
// must have passed Row.Check.
func (s *Space) Stage(w Writable, row Row) {
	_, _, _ = byID[row.Key[0]].putEncoded(w.writer(), s, row.Key[1:], row.Value, false)
}

// Traveling returns a page of the rows that must be copied when sessions move to another cell: the rows with keys in
// [from, to) of all tables that are declared with Travels. after is the Row.Key of the last row of the previous page,
// or empty for the first page. The page ends once keys and values have reached maxBytes. more reports whether further
// rows follow.
func Traveling(r Readable, from, to Key, after []byte, maxBytes int) (rows []Row, more bool) {
	for _, t := range tables {
		if !t.travels || more {
			continue
		}
		start, end := append(Key{t.id}, from...), append(Key{t.id}, to...)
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

// Adopt stores a row that Traveling has returned in another cell, after converting its times with s. It does nothing if
// a row with the same key exists. The row must have passed Row.Check.
func Adopt(w Writable, row Row, s Shift) {
	byID[row.Key[0]].adopt(w.writer(), row.Key[1:], row.Value, s)
}

func (t *schema) adopt(tx *Tx, key Key, value []byte, s Shift) {
	if !t.has(&tx.r, key) {
		v := t.mustDecode(new(Coder), key, value)
		t.shift(v, s)
		t.put(tx, v)
	}
}
