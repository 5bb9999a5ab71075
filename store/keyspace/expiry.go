package keyspace

import (
	"strings"

	"github.com/tidwall/btree"
)

// deadline is an entry in the expiry index: the log time at which a key expires, and the hash of its
// row. It has no pointer to the record: with a million keys, the garbage collector spent a fifth of
// a node's CPU time on such pointers.
type deadline struct{ us, hash uint64 }

func lessDeadline(a, b deadline) bool { return a.us < b.us || a.us == b.us && a.hash < b.hash }

// deadlines has a deadline for each key with a TTL.
type deadlines struct {
	tree *btree.BTreeG[deadline]
	// more counts the additional keys that share a deadline because their hashes collide.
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

// NextDeadline returns the earliest log time at which a TTL ends.
func (t *Table) NextDeadline() (us uint64, ok bool) {
	d, ok := t.expiry.tree.Min()
	return d.us, ok
}

// sweepMax and sweepBytesMax bound the expired keys that one entry removes, so that applying it is
// bounded.
const (
	sweepMax      = 512
	sweepBytesMax = 4 << 20
)

// RemoveExpired removes keys whose TTL has ended at log time now. Each entry of the log begins
// with it.
func (t *Table) RemoveExpired(now uint64) {
	t.continueQuotaCounts()
	for keys, bytes := 0, 0; keys < sweepMax && bytes < sweepBytesMax; keys++ {
		d, ok := t.expiry.tree.Min()
		if !ok || d.us > now {
			return
		}
		if keys == 0 {
			t.history.revision++
		}
		r := t.firstRowWithDeadline(d)
		t.removeRow(r)
		t.history.addRemoval(removal{r.hash, t.history.revision})
		t.emitEvent(Event{Kind: Expired, Key: strings.Clone(keyOf(r.rec))})
		bytes += len(r.rec)
	}
}

// firstRowWithDeadline returns the first row with the deadline d.
func (t *Table) firstRowWithDeadline(d deadline) (due row) {
	t.rows.Ascend(row{hash: d.hash, rec: emptyKey}, func(r row) bool {
		due = r
		return uint64At(r.rec, atExpires) != d.us
	})
	return due
}
