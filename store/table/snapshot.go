package table

import (
	"errors"
	"fmt"
	"slices"
)

// ErrUnknownTable is the error for a row of a table that this build does not declare.
var ErrUnknownTable = errors.New("the row belongs to an unknown table")

func tableOf(key []byte) (*schema, error) {
	if len(key) == 0 || key[0] < firstFreeID {
		return nil, errMalformed
	}
	if byID[key[0]] == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownTable, key[0])
	}
	return byID[key[0]], nil
}

// Export calls write for each row of all tables, to make a snapshot. It stops at the first error of write, and returns
// it. Top-level rows are ordered by table id and then by key. Each of them is followed by the rows of the spaces that
// it holds.
func (r *Reader) Export(write func(Row) error) (err error) {
	visit := func(key, value []byte) bool {
		err = write(Row{key, value})
		return err == nil
	}
	for _, t := range tables {
		from := Key{t.id}
		r.src.Scan(from, from.PrefixEnd(), func(key, value []byte) bool {
			if !visit(key, value) {
				return false
			}
			for _, s := range t.spacesOf(key[1:], value) {
				prefix := s.prefix(nil)
				if err == nil && s.id != 0 {
					r.src.Scan(prefix, prefix.PrefixEnd(), visit)
				}
			}
			return err == nil
		})
		if err != nil {
			break
		}
	}
	return err
}

// CutSpace strips the prefix of a Space from the key of a row that Export has written. It returns the number of the
// space, and the row with the shorter key. For a top-level row it returns 0 and the unchanged row.
func (row Row) CutSpace() (space uint64, rest Row) {
	if len(row.Key) > 0 && row.Key[0] == spacesID {
		space, row.Key = Key(row.Key[1:]).CutUint()
	}
	return space, row
}

// Loader fills an empty engine with the rows of an Export, and builds their indexes and sums.
type Loader struct {
	tx   *Tx
	last Key // the key of the last top-level row
	// want holds the spaces of the last top-level row, with the hashes and sizes that the row records. got holds the
	// same spaces, with the hashes and sizes of the rows that have been loaded into them so far.
	want, got []*Space
	suspended bool
}

// NewLoader returns a loader that adds rows to tx.
func NewLoader(tx *Tx) *Loader { return &Loader{tx: tx} }

// Add adds the next row. It fails if the row is malformed, repeated or out of place.
func (l *Loader) Add(row Row) error {
	if len(row.Key) > 0 && row.Key[0] == spacesID {
		return l.addToSpace(row)
	}
	if err := l.checkSpaces(); err != nil {
		return err
	}
	t, err := tableOf(row.Key)
	if err != nil {
		return err
	}
	if t.inSpace || slices.Compare(row.Key, l.last) <= 0 {
		return fmt.Errorf("row %q is out of order or repeated", row.Key)
	}
	l.last, l.suspended, l.got = append(l.last[:0], row.Key...), t.suspended, l.got[:0]
	l.want, _, err = t.putEncoded(l.tx, nil, row.Key[1:], row.Value, true)
	for _, s := range l.want {
		l.got = append(l.got, &Space{id: s.id, holder: s.holder})
		l.tx.r.totals.lastSpace = max(l.tx.r.totals.lastSpace, s.id)
	}
	return err
}

func (l *Loader) addToSpace(row Row) error {
	id, key := Key(row.Key[1:]).CutUint()
	t, err := tableOf(key)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(l.got, func(s *Space) bool { return s.id == id })
	if i < 0 || id == 0 || !t.inSpace {
		return fmt.Errorf("row %q does not follow the holder of its space", row.Key)
	}
	_, existed, err := t.putEncoded(l.tx, l.got[i], key[1:], row.Value, !l.suspended)
	if existed {
		return fmt.Errorf("row %q is repeated", row.Key)
	}
	return err
}

func (l *Loader) checkSpaces() error {
	for i, want := range l.want {
		if !want.HasSameRows(l.got[i]) {
			return fmt.Errorf("the rows that follow %q are not those of its space", l.last)
		}
	}
	return nil
}

// Finish ends the load, and verifies the spaces of the last top-level row. lastSpace is the value of Reader.LastSpace
// in the exported state. The caller must then compare the state hash with that of the snapshot, and commit the Tx.
func (l *Loader) Finish(lastSpace uint64) error {
	if lastSpace < l.tx.r.totals.lastSpace {
		return errors.New("a space is above the counter of spaces")
	}
	l.tx.r.totals.lastSpace = lastSpace
	l.tx.r.sums.write() // the caller may use a SharedReader before it commits
	return l.checkSpaces()
}
