package worker

import (
	"iter"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// An activation that was built from a whole row holds all keys of its session. One that was built from a partial row
// holds only its own changes that the local replica lacks, and reads all other keys from a view of the replica.

// allKeys holds all keys of a session. It implements state.Ordered.
type allKeys struct {
	values btree.Map[string, []byte]
	copied *allKeys // caches the result of snapshot; nil after a change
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
		k.copied = nil
		if c.GetDelete() {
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

// recentKeysBytesMax bounds the changes of keys that the activation of a large session keeps in memory until the local
// replica has applied them. The values do not count, because the limit on a session's size already bounds them.
const recentKeysBytesMax = 4 << 20

var errReplicaLags = wire.Errorf(wire.Code_OVERLOADED, "the session's owner is behind with the log: retry")

// recentChanges holds an activation's committed changes to its keys, or to the items of one collection, until the local
// replica has applied them.
type recentChanges struct {
	latest  btree.Map[string, recentChange] // by key
	changes []changedKey                    // every change, oldest first
	bytes   int                             // the sum of the sizes in changes
}

type recentChange struct {
	handler.Change
	position uint64
}

type changedKey struct {
	key      string
	position uint64
	bytes    int
}

// add remembers a committed change of one key or item, with its position in the log and the number of bytes that it
// counts towards the limit.
func (k *recentChanges) add(key string, c handler.Change, position uint64, bytes int) {
	k.latest.Set(key, recentChange{c, position})
	k.changes, k.bytes = append(k.changes, changedKey{key, position, bytes}), k.bytes+bytes
}

// addKeys remembers a committed Write's changes to keys. The second argument is the Write's position in the log.
func (k *recentChanges) addKeys(changes []*wire.Change, position uint64) {
	for _, c := range changes {
		k.add(c.GetKey(), c, position, state.EntryBytes(c.GetKey(), nil))
	}
}

// dropUpTo forgets the changes that were committed at or before a log position.
func (k *recentChanges) dropUpTo(position uint64) {
	for ; len(k.changes) > 0 && k.changes[0].position <= position; k.changes = k.changes[1:] {
		key := k.changes[0].key
		if c, _ := k.latest.Get(key); c.position <= position {
			k.latest.Delete(key)
		}
		k.bytes -= k.changes[0].bytes
	}
	if len(k.changes) == 0 {
		k.changes = nil
	}
}

// over lays the remembered changes over the keys from a view of the replica, and returns the result, which is
// immutable. The number is the log position of the session's last change in that view, which must not be ahead of the
// activation. over forgets the changes up to that position, because every later view has them too.
func (k *recentChanges) over(keys state.Ordered, change uint64) state.Ordered {
	k.dropUpTo(change)
	if k.latest.Len() == 0 {
		return keys
	}
	return handler.Layered[recentChange]{Changes: k.latest.Copy(), Older: keys}
}
