package state

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The keyring is the list of generations of the cluster's root key, stored in the cluster's row. A generation covers
// some kinds of derived keys, and the newest generation of each kind is the one that encrypts. Invariant: a
// generation's ReplacedUs is 0 exactly while it is the newest for at least one of its kinds. Such a generation is never
// dropped.

// KeyRetentionUS is how long a generation of encryption keys is kept for decrypting after it was replaced, in
// microseconds of log time.
const KeyRetentionUS = uint64(wire.KeyRetention / time.Microsecond)

// Keyring returns the generations of the cluster's root encryption key, oldest first. It is empty if the key was never
// rotated, so that only generation 0 exists.
func (r *Reader) Keyring() []*wire.KeyGeneration { return r.cluster.GetKeys() }

// NextKeyringGeneration returns the number that the next rotation of the cluster's encryption keys gives to its
// generation.
func (r *Reader) NextKeyringGeneration() uint64 {
	if keys := r.Keyring(); len(keys) > 0 {
		return keys[len(keys)-1].GetGeneration() + 1
	}
	return 1
}

// NextKeyringExpiry returns the log time at which the next key generation is dropped. ok is false if no generation has
// been replaced.
func (r *Reader) NextKeyringExpiry() (us uint64, ok bool) {
	for _, g := range r.Keyring() {
		if at := SaturatingAdd(g.GetReplacedUs(), KeyRetentionUS); g.GetReplacedUs() != 0 && (!ok || at < us) {
			us, ok = at, true
		}
	}
	return us, ok
}

// sweepKeyring drops the generations of encryption keys that were replaced at least KeyRetentionUS ago.
func (tx *Tx) sweepKeyring() {
	if until, ok := tx.NextKeyringExpiry(); !ok || tx.TimeUS() < until {
		return
	}
	tx.UpdateCluster(func(c *wire.ClusterRow) {
		c.Keys = slices.DeleteFunc(c.Keys, func(g *wire.KeyGeneration) bool {
			return g.ReplacedUs != 0 && tx.TimeUS() >= SaturatingAdd(g.ReplacedUs, KeyRetentionUS)
		})
	})
	tx.Emit(Event{Kind: EventKeys})
}

// IsNewestGeneration reports whether keys[at] is the newest generation for at least one of the kinds of keys that it covers.
func IsNewestGeneration(keys []*wire.KeyGeneration, at int) bool {
	kinds := keys[at].GetKinds()
	for _, later := range keys[at+1:] {
		kinds &^= later.GetKinds()
	}
	return kinds != 0
}

// IsValidKeyring reports whether a list of key generations is well formed: they are in ascending order, each has a root
// key of the right size and known kinds, and exactly those that later generations have fully replaced have ReplacedUs
// set.
func IsValidKeyring(keys []*wire.KeyGeneration) bool {
	for i, g := range keys {
		size := wire.WrappedRootBytes
		if g.GetGeneration() == 0 {
			size = 0
		}
		hasKnownKinds := g.GetKinds() != 0 && g.GetKinds()&^wire.KeyKindsAll == 0
		isOutOfOrder := i > 0 && g.GetGeneration() <= keys[i-1].GetGeneration()
		isWronglyMarked := IsNewestGeneration(keys, i) != (g.GetReplacedUs() == 0)
		if len(g.GetRoot()) != size || !hasKnownKinds || isOutOfOrder || isWronglyMarked {
			return false
		}
	}
	return len(keys) == 0 || len(keys) <= wire.KeyGenerationsMax && keys[len(keys)-1].GetGeneration() > 0
}
