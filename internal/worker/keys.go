package worker

import (
	"iter"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// An activation that was built from a whole row holds all keys of its session. One that was built from a partial row
// holds only its own changes that the local replica lacks, and reads all other keys from a view of the replica.

// keyReader reads the keys of a session at one change position. Its methods are those of handler.State.
type keyReader interface {
	Get(key string) ([]byte, bool)
	Keys(from string) iter.Seq2[string, []byte]
}

// allKeys holds all keys of a session. It implements keyReader.
type allKeys struct {
	values btree.Map[string, []byte]
	copied *allKeys // nil until the first snapshot after a change
}

func newAllKeys(entries []*wire.Change) *allKeys {
	k := &allKeys{}
	for _, e := range entries {
		k.values.Load(e.GetKey(), e.GetValue())
	}
	return k
}

func (k *allKeys) Get(key string) ([]byte, bool) { return k.values.Get(key) }

func (k *allKeys) Keys(from string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) { k.values.Ascend(from, yield) }
}

func (k *allKeys) apply(changes []*wire.Change) {
	for _, c := range changes {
		if k.copied = nil; c.GetDelete() {
			k.values.Delete(c.GetKey())
		} else {
			k.values.Set(c.GetKey(), c.GetValue())
		}
	}
}

// snapshot returns an immutable copy. All queries between two writes share it.
func (k *allKeys) snapshot() *allKeys {
	if k.copied == nil {
		k.copied = &allKeys{values: *k.values.Copy()}
	}
	return k.copied
}

// recentKeysBytesMax bounds the changes in recentKeys. Their values need no bound, because they are part of the state.
const recentKeysBytesMax = 4 << 20

var errReplicaLags = wire.Errorf(wire.Code_OVERLOADED, "the session's owner is behind with the log: retry")

// recentKeys holds an activation's committed changes to keys until the local replica has applied them.
type recentKeys struct {
	latest  btree.Map[string, recentChange] // by key
	changes []changedKey                    // by rising position
	bytes   int                             // of changes
}

type recentChange struct {
	*wire.Change
	position uint64
}

type changedKey struct {
	key      string
	position uint64
}

// add adds the changes of a Write that was committed at a position.
func (k *recentKeys) add(changes []*wire.Change, position uint64) {
	for _, c := range changes {
		k.latest.Set(c.GetKey(), recentChange{c, position})
		k.changes = append(k.changes, changedKey{c.GetKey(), position})
		k.bytes += state.EntryBytes(c.GetKey(), nil)
	}
}

// isFull reports whether no handler may run until the replica has applied more.
func (k *recentKeys) isFull() bool { return k.bytes >= recentKeysBytesMax }

// dropUpTo drops the changes up to a position.
func (k *recentKeys) dropUpTo(position uint64) {
	for ; len(k.changes) > 0 && k.changes[0].position <= position; k.changes = k.changes[1:] {
		key := k.changes[0].key
		if c, _ := k.latest.Get(key); c.position <= position {
			k.latest.Delete(key)
		}
		k.bytes -= state.EntryBytes(key, nil)
	}
	if len(k.changes) == 0 {
		k.changes = nil
	}
}

// over returns the activation's keys, given a view that is not ahead of it. It drops the changes that the view has,
// because no later view lacks them. The result is immutable.
func (k *recentKeys) over(view *state.SessionView) keyReader {
	if k.dropUpTo(view.Change); k.latest.Len() == 0 {
		return view
	}
	return &layeredKeys{k.latest.Copy(), view}
}

// layeredKeys shows changes on top of older keys. It implements keyReader.
type layeredKeys struct {
	changes *btree.Map[string, recentChange]
	older   keyReader
}

func (k *layeredKeys) Get(key string) ([]byte, bool) {
	if c, ok := k.changes.Get(key); ok {
		return c.GetValue(), !c.GetDelete()
	}
	return k.older.Get(key)
}

func (k *layeredKeys) Keys(from string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		changes := k.changes.Iter()
		more := changes.Seek(from)
		yieldChange := func() bool {
			c := changes.Value()
			more = changes.Next()
			return c.GetDelete() || yield(c.GetKey(), c.GetValue())
		}
		for key, value := range k.older.Keys(from) {
			changed := false
			for more && changes.Key() <= key {
				if changed = changes.Key() == key; !yieldChange() {
					return
				}
			}
			if !changed && !yield(key, value) {
				return
			}
		}
		for more && yieldChange() {
		}
	}
}
