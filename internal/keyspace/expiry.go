package keyspace

import (
	"maps"
	"slices"
	"strings"

	"github.com/tidwall/btree"
)

// deadline is a key's place in time: when its TTL ends, in log time, and the hash of its row.
// It has no pointer to the record. With a million keys, following those took the garbage
// collector a fifth of a node's processor time.
type deadline struct{ us, hash uint64 }

func lessDeadline(a, b deadline) bool { return a.us < b.us || a.us == b.us && a.hash < b.hash }

// deadlines has a deadline for each key with a TTL.
type deadlines struct {
	tree *btree.BTreeG[deadline]
	// more counts the further keys of a deadline that several have, because their hashes are equal.
	more map[deadline]int
}

func newDeadlines() deadlines {
	return deadlines{btree.NewBTreeGOptions(lessDeadline, btree.Options{NoLocks: true}), map[deadline]int{}}
}

func (s deadlines) add(d deadline) {
	if _, had := s.tree.Set(d); had {
		s.more[d]++
	}
}

func (s deadlines) remove(d deadline) {
	switch s.more[d] {
	case 0:
		s.tree.Delete(d)
	case 1:
		delete(s.more, d)
	default:
		s.more[d]--
	}
}

func (s deadlines) copy() deadlines { return deadlines{s.tree.Copy(), maps.Clone(s.more)} }

// NextDeadline returns the earliest log time at which a TTL ends.
func (t *Table) NextDeadline() (us uint64, ok bool) {
	d, ok := t.expiry.tree.Min()
	return d.us, ok
}

// sweepMax bounds how many expired keys one entry removes, so that applying it is
// bounded.
const sweepMax = 2048

// Sweep removes keys whose TTL has ended at log time now. Each entry of the log begins with it.
func (t *Table) Sweep(now uint64) {
	t.countMore()
	for left := sweepMax; left > 0; {
		us, ok := t.NextDeadline()
		if !ok || us > now {
			return
		}
		due := t.endingAt(us)
		for _, r := range due[:min(left, len(due))] {
			t.remove(r)
			t.emit(Event{Kind: Expired, Key: keyOf(r.rec)})
		}
		left -= max(len(due), 1)
	}
}

// endingAt returns the rows whose TTL ends in one microsecond, as it does for keys that one
// entry wrote. They are sorted by key: nodes of all builds must remove them in the same order.
func (t *Table) endingAt(us uint64) (rows []row) {
	t.expiry.tree.Ascend(deadline{us: us}, func(d deadline) bool {
		if d.us != us {
			return false
		}
		t.rows.Ascend(row{hash: d.hash, rec: emptyKey}, func(r row) bool {
			if r.hash == d.hash && uint64At(r.rec, atExpires) == us {
				rows = append(rows, r)
			}
			return r.hash == d.hash
		})
		return true
	})
	slices.SortFunc(rows, func(a, b row) int { return strings.Compare(keyOf(a.rec), keyOf(b.rec)) })
	return rows
}
