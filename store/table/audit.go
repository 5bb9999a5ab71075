package table

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

const (
	// pendingBytesMax bounds the memory of the spaces that an audit collects before it reads them. That suffices for
	// about 200,000 sessions.
	pendingBytesMax = 16 << 20
	// pendingOverheadBytes is the memory that a pendingSpace takes beside the name of its holder.
	pendingOverheadBytes = 56
)

// Mismatch is the error that Audit returns if a stored hash, byte count, index or sum does not agree with the rows. Its
// text says which.
type Mismatch string

func (m Mismatch) Error() string { return string(m) }

// audit holds the running totals of one call of Reader.Audit.
type audit struct {
	r    *Reader
	pace func(bytes int) error
	list derived
	// excess holds a checksum for each id of an index or sum. The audit adds the entries that the rows should have
	// produced, and subtracts the entries that the engine has. A result other than 0 is a mismatch.
	excess [256]uint64

	// pending holds the spaces whose holders have been read, and whose rows have not. Holders are ordered by their keys
	// and spaces by their numbers, so reading each space right after its holder would jump about in the files.
	pending                       []pendingSpace
	pendingBytes, pendingBytesMax int
}

// pendingSpace is a space with the hash and the size that its holder records.
type pendingSpace struct {
	Space
	suspended bool // see Table.Suspended
}

// Audit checks the integrity of the stored state. It recomputes the hashes, byte counts, indexes and sums from all
// rows, in bounded memory, and returns a Mismatch if the stored values differ. It calls pace with the size of each row
// that it reads, so that the caller can limit the rate. If pace returns an error, Audit stops and returns that error.
func (r *Reader) Audit(pace func(bytes int) error) error {
	a := &audit{r: r, pace: pace, pendingBytesMax: pendingBytesMax}
	return a.run()
}

func (a *audit) run() error {
	var all tally
	for _, t := range tables {
		if !t.inSpace {
			if err := a.scan(Key{t.id}, func(key, value []byte) error { return a.addHolder(t, &all, key, value) }); err != nil {
				return err
			}
		}
	}
	if err := a.readPending(); err != nil {
		return err
	}
	if all != a.r.totals.tally {
		return Mismatch("the rows do not have the state's hash and size")
	}
	err := a.subtractDerived(expiryID, entryChecksum)
	for _, t := range tables {
		if err == nil {
			err = t.subtractDerived(a)
		}
	}
	return err
}

func (a *audit) scan(prefix Key, visit func(key, value []byte) error) (err error) {
	a.r.src.Scan(prefix, prefix.PrefixEnd(), func(key, value []byte) bool {
		if err = visit(key, value); err == nil {
			err = a.pace(len(key) + len(value))
		}
		return err == nil
	})
	return err
}

// addHolder audits one top-level row, which is a row outside any Space, and adds its hash and charged bytes to all. It
// adds the spaces that the row holds to a.pending, and audits the pending spaces if they have reached their bound.
func (a *audit) addHolder(t *schema, all *tally, key, value []byte) error {
	spaces, err := t.audit(a, nil, all, key, value, true)
	if err != nil {
		return err
	}
	for _, s := range spaces {
		if s.id != 0 {
			pending := pendingSpace{*s, t.suspended}
			pending.holder = strings.Clone(s.holder) // it may share the memory of the whole row
			a.pending = append(a.pending, pending)
			a.pendingBytes += len(s.holder) + pendingOverheadBytes
		}
	}
	if a.pendingBytes < a.pendingBytesMax {
		return nil
	}
	return a.readPending()
}

// readPending audits the pending spaces in the order of their keys, and empties the list.
func (a *audit) readPending() error {
	slices.SortFunc(a.pending, func(x, y pendingSpace) int { return cmp.Compare(x.id, y.id) })
	for i := range a.pending {
		if err := a.readSpace(&a.pending[i]); err != nil {
			return err
		}
	}
	a.pending = a.pending[:0]
	a.pendingBytes = 0
	return nil
}

// readSpace audits the rows of a space, and compares them with the hash and the size that its holder records.
func (a *audit) readSpace(s *pendingSpace) error {
	var got tally
	prefix := s.prefix(nil)
	err := a.scan(prefix, func(full, value []byte) error {
		t, err := tableOf(full[len(prefix):])
		if err != nil || !t.inSpace {
			return Mismatch(fmt.Sprintf("the row %q belongs to no table", full))
		}
		_, err = t.audit(a, &s.Space, &got, full[len(prefix):], value, !s.suspended)
		return err
	})
	if err == nil && got != s.tally {
		return Mismatch(fmt.Sprintf("the rows of %q do not have its hash and size", s.holder))
	}
	return err
}

// audit decodes one row, and adds its hash and charged bytes to sum. If indexed is set, it also records in a.excess the
// index entries and sums that the row should have produced. It returns the spaces that the row holds. The key begins
// with the table's id. The argument in is the space that contains the row, or nil.
func (t *schema) audit(a *audit, in *Space, sum *tally, key, value []byte, indexed bool) ([]*Space, error) {
	v, err := t.parse(key[1:], value)
	if err != nil {
		return nil, Mismatch(err.Error())
	}
	sum.add(key, value, t.charge(v))
	if indexed {
		a.list = t.in(in).derive(a.list, a.r.totals.level, key[1:], v)
		list := a.list
		for range t.indexes {
			a.expectEntry(list.cutKey(), in)
		}
		for range t.sums {
			if key, counts := list.cutTerm(); key != nil {
				a.excess[key[0]] += countsChecksum(key, counts)
			}
		}
		a.expectEntry(list.cutKey(), in)
	}
	if t.spaces == nil {
		return nil, nil
	}
	return t.spaces(v), nil
}

func (a *audit) expectEntry(key Key, in *Space) {
	if key != nil {
		a.excess[key[0]] += entryChecksum(key, []byte(in.Holder()))
	}
}

func entryChecksum(key, value []byte) uint64 {
	var t tally
	t.add(key, value, 0)
	return t.hash
}

// countsChecksum returns a checksum of one entry of a Sum. The checksum is linear in counts, so the checksum of a
// stored total equals the sum of the checksums of what each row has added to it.
func countsChecksum(key []byte, counts Counts) (sum uint64) {
	factor := xxhash.Sum64(key) | 1
	for _, n := range counts {
		sum = (sum + uint64(n)) * factor
	}
	return sum
}

func (t *schema) subtractDerived(a *audit) error {
	for _, x := range t.indexes {
		if err := a.subtractDerived(x.id, entryChecksum); err != nil {
			return err
		}
	}
	for _, s := range t.sums {
		if s.extends {
			continue
		}
		if err := a.subtractDerived(s.id, func(key, value []byte) uint64 { return countsChecksum(key, decodeCounts(value)) }); err != nil {
			return err
		}
	}
	return nil
}

// subtractDerived reads the stored entries of the index or sum with the given id, and subtracts their checksums from
// a.excess. It returns a Mismatch unless they cancel out the entries that the audited rows should have produced.
func (a *audit) subtractDerived(id byte, checksum func(key, value []byte) uint64) error {
	err := a.scan(Key{id}, func(key, value []byte) error {
		a.excess[id] -= checksum(key, value)
		return nil
	})
	if err == nil && a.excess[id] != 0 {
		return Mismatch(fmt.Sprintf("the index or sum with the id %d does not agree with the rows", id))
	}
	return err
}
