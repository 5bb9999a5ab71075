package table

import "iter"

// An index or a sum lies in the engine, but is not hashed, so no comparison of replicas shows that it lacks rows. One
// that a release adds to an existing table therefore has a Level. Below that level it is empty, and no change of a row
// touches it: an older build may still take over the engine, and would let it go stale.

// buildPageRows is how many top-level rows RaiseLevel holds in memory at a time.
const buildPageRows = 1024

// SetLevel tells a Tx that has just been opened which feature level its state has.
func (tx *Tx) SetLevel(level uint32) { tx.r.totals.level = level }

// RaiseLevel builds the indexes and sums that begin above the present feature level, up to the given one. It reads all
// rows of their tables, and no others. The entries commit together with the other changes of the log entry, so an
// engine never holds a part of an index.
func (tx *Tx) RaiseLevel(level uint32) {
	from := tx.r.totals.level
	if level <= from {
		return
	}
	tx.r.totals.level = level
	tx.decoded.empty() // its lists of derived keys are those of the former level
	for _, t := range tables {
		switch {
		case !t.gainsDerived(from, level):
		case t.inSpace:
			for s := range tx.indexedSpaces() {
				for _, v := range t.in(s).collect(&tx.r) {
					t.in(s).addDerived(tx, v, from)
				}
			}
		default:
			for v := range t.inPages(tx) {
				t.in(nil).addDerived(tx, v, from)
			}
		}
	}
}

// gainsDerived reports whether an index or a sum of the table begins above the level from, and not above the level to.
func (t *schema) gainsDerived(from, to uint32) bool {
	for _, level := range t.derivedLevels() {
		if from < level && level <= to {
			return true
		}
	}
	return false
}

// derivedLevels returns the ids and the levels of the table's indexes and sums.
func (t *schema) derivedLevels() iter.Seq2[byte, uint32] {
	return func(yield func(byte, uint32) bool) {
		for _, x := range t.indexes {
			if !yield(x.id, x.level) {
				return
			}
		}
		for _, s := range t.sums {
			if !yield(s.id, s.level) {
				return
			}
		}
	}
}

// addDerived adds the row v to the indexes and sums that it was not in at the level from.
func (p rows) addDerived(tx *Tx, v any, from uint32) {
	key := p.t.key(NewKey(), v)
	tx.derived = [2]derived{p.derive(tx.derived[0], from, key, v), p.derive(tx.derived[1], tx.r.totals.level, key, v)}
	p.updateDerived(tx, tx.derived[0], tx.derived[1])
}

// inPages returns the rows of a top-level table. Unlike with scan, the body of the loop may change the engine.
func (t *schema) inPages(tx *Tx) iter.Seq[any] {
	return func(yield func(any) bool) {
		for rest := (Range{}); ; {
			var page []any
			scan(t.in(nil), &tx.r, rest, func(v any) bool {
				page = append(page, v)
				return len(page) < buildPageRows
			})
			for _, v := range page {
				if !yield(v) {
					return
				}
			}
			if len(page) < buildPageRows {
				return
			}
			rest.From = t.key(NewKey(), page[len(page)-1]).Next()
		}
	}
}

// indexedSpaces returns the spaces that have rows, and are not suspended.
func (tx *Tx) indexedSpaces() iter.Seq[*Space] {
	return func(yield func(*Space) bool) {
		for _, t := range tables {
			if t.spaces == nil || t.suspended {
				continue
			}
			for holder := range t.inPages(tx) {
				for _, s := range t.spaces(holder) {
					if s.id != 0 && !yield(s) {
						return
					}
				}
			}
		}
	}
}

// Unleveled returns, by the id of each declared table, the ids of its indexes and sums that have no Level. The expiry
// index is among them if the table's rows expire. A test compares them with those of the last release.
func Unleveled() map[byte][]byte {
	all := map[byte][]byte{}
	for _, t := range tables {
		var ids []byte
		for id, level := range t.derivedLevels() {
			if level == 0 {
				ids = append(ids, id)
			}
		}
		if t.expiry != nil {
			ids = append(ids, expiryID)
		}
		all[t.id] = ids
	}
	return all
}
