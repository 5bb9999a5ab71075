package keyspace

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// Flags of EXPECT; see wire.KeyOp.
const (
	ExpectPresent   = 1 // the key exists; without this flag it does not
	ExpectUnchanged = 2 // the key has not changed since a revision
)

// removalsMax is the number of recent deletions of keys that history remembers.
const removalsMax = 1 << 15

// history determines whether a key has changed since a given revision of the table, for WATCH and for optimistic
// transactions. An existing key has the revision of its last change in its record. For keys that no longer exist,
// history keeps the most recent deletions.
type history struct {
	revision uint64 // rises whenever a write, or the removal of expired keys, changes a key
	// horizon is the revision up to which deletions may have been forgotten. Any missing key counts as changed at that
	// revision.
	horizon uint64
	// removals lists the remembered deletions, oldest first. Its elements are never overwritten, so a snapshot can
	// share the slice.
	removals []removal
	latest   map[uint64]uint64 // revision of each key's last removal, by the hash of the key
	sum      uint64
	// dropped counts the deletions that were forgotten. It is not replicated, and only gives the remaining deletions
	// stable numbers in a Mirror: removals[i] has the number dropped+i.
	dropped uint64
}

type removal struct{ hash, revision uint64 }

func hashPair(a, b uint64) uint64 {
	var space [16]byte
	return xxhash.Sum64(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(space[:0], a), b))
}

func (h *history) hash() uint64 {
	if h.revision == 0 {
		return 0
	}
	return h.sum ^ hashPair(h.revision, h.horizon)
}

func (h *history) addRemoval(r removal) {
	if h.latest[r.hash] == r.revision {
		return
	}
	if len(h.removals) == removalsMax {
		old := h.removals[0]
		h.removals, h.horizon = h.removals[1:], max(h.horizon, old.revision)
		h.sum ^= hashPair(old.hash, old.revision)
		h.dropped++
		if h.latest[old.hash] == old.revision {
			delete(h.latest, old.hash)
		}
	}
	h.removals, h.latest[r.hash] = append(h.removals, r), r.revision
	h.sum ^= hashPair(r.hash, r.revision)
}

// History returns the table's revision and its remembered deletions of keys, for a snapshot. It returns nil if no key
// was ever written.
func (t *Table) History() *wire.KeyHistory {
	if t.history.revision == 0 {
		return nil
	}
	p := &wire.KeyHistory{Revision: t.history.revision, Horizon: t.history.horizon}
	for _, r := range t.history.removals {
		p.Removals = append(p.Removals, &wire.KeyRemoval{Hash: r.hash, Revision: r.revision})
	}
	return p
}

// LoadHistory restores the table's revision and its remembered deletions of keys from a snapshot. It reports false if
// there are too many deletions.
func (t *Table) LoadHistory(p *wire.KeyHistory) bool {
	if len(p.GetRemovals()) > removalsMax {
		return false
	}
	t.history.revision, t.history.horizon = p.GetRevision(), p.GetHorizon()
	for _, r := range p.GetRemovals() {
		t.history.addRemoval(removal{r.GetHash(), r.GetRevision()})
	}
	return true
}

// lastChangeRevision returns the table's revision at which a key was last written or deleted. If the deletion is no
// longer remembered, it returns an upper bound. f is the result of findKey for the key.
func (e *eval) lastChangeRevision(key []byte, f found) uint64 {
	if f.replaces {
		return uint64At(f.row.rec, atRevision)
	}
	hash := hashKey(key)
	e.spendWork(len(e.removed))
	if e.flushed || slices.Contains(e.removed, hash) {
		return e.t.history.revision + 1
	}
	return max(e.t.history.latest[hash], e.t.history.horizon)
}

// runWatch implements WATCH. It returns the current revision, with None set for a missing key.
// A repeated TTL refresh and a write of an identical value are normally skipped, but Redis
// counts them as changes. So runWatch flags the key, and its next write is not skipped.
func (e *eval) runWatch(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	maySkipWrites := f.kind == kindString || f.kind == kindHash || f.hasSlack(e.now)
	if f.ok && maySkipWrites && f.flags&flagWatched == 0 {
		if !e.write {
			return needsWriteReply()
		}
		f.flags |= flagWatched
		e.spendWork(len(f.row.rec))
		e.t.putItem(f.item, f.row, true)
	}
	return &wire.KeyReply{None: !f.ok, Number: int64(e.t.history.revision)}
}

// mayOmitWrite reports whether a write that would leave the key's value unchanged may be skipped. It must not be
// skipped if a client has run WATCH on the key. A Draft never skips a write, because its writes are applied later, when
// the key may be watched.
func (e *eval) mayOmitWrite(i *item) bool { return !e.draft && i.flags&flagWatched == 0 }

// UnchangedCondition returns an EXPECT operation, which checks that a key has not changed since a WATCH operation.
// watched is the reply to that WATCH.
func UnchangedCondition(key []byte, watched *wire.KeyReply) *wire.KeyOp {
	op := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_EXPECT, Key: key, Flags: ExpectUnchanged, Number: watched.GetNumber()}
	if !watched.GetNone() {
		op.Flags |= ExpectPresent
	}
	return op
}

// GuardedOps returns conditions followed by operations that run only if all conditions hold.
func GuardedOps(conditions, ops []*wire.KeyOp) []*wire.KeyOp {
	all := slices.Concat(conditions, ops)
	for i, c := range conditions {
		all[i] = &wire.KeyOp{Kind: c.GetKind(), Key: c.GetKey(), Flags: c.GetFlags(), Number: c.GetNumber(), Skip: uint32(len(all) - i - 1)}
	}
	return all
}

// ConditionsHeld takes the replies to EXPECT operations, and reports whether all of their conditions were true.
func ConditionsHeld(replies []*wire.KeyReply) bool {
	return !slices.ContainsFunc(replies, (*wire.KeyReply).GetNone)
}

// runExpect checks one condition of a transaction, and sets None in the reply if it does not
// hold. The operations after it may have been computed at another log time, so it goes through
// the log even if they seem to change nothing.
func (e *eval) runExpect(op *wire.KeyOp) *wire.KeyReply {
	if !e.write {
		return needsWriteReply()
	}
	f := e.findKey(op.GetKey())
	if f.ok != (op.GetFlags()&ExpectPresent != 0) ||
		op.GetFlags()&ExpectUnchanged != 0 && e.lastChangeRevision(op.GetKey(), f) > uint64(op.GetNumber()) {
		return noneReply()
	}
	return &wire.KeyReply{}
}
