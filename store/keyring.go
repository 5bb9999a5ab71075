package store

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// keyRetentionUS is wire.KeyRetention in log time.
const keyRetentionUS = uint64(wire.KeyRetention / time.Microsecond)

// generation is the stored form of a wire.KeyGeneration: the root key that one key rotation
// added. It is immutable, except that a rotation sets replacedUS in a new copy of the keyring.
//
// Invariant: replacedUS is 0 exactly while the generation is the newest for at least
// one of its kinds. Such a generation is never dropped.
type generation struct {
	number     uint64
	root       []byte // encrypted; the store never decrypts it
	nonce      []byte
	kinds      uint32
	madeUS     uint64
	wallUS     int64
	by         string
	replacedUS uint64
}

// applyRotateKeys adds a generation. Until the first rotation the keyring is empty and
// generation 0 is implicit; that rotation also records generation 0.
func (s *Store) applyRotateKeys(c *wire.RotateKeys, res *wire.Result) {
	kinds := c.GetKinds()
	if kinds == 0 {
		kinds = wire.KeyKindsAll
	}
	if !validLabel(string(c.GetNonce())) || len(c.GetRoot()) != wire.WrappedRootBytes || kinds&^wire.KeyKindsAll != 0 {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	for i := range s.keys {
		if string(s.keys[i].nonce) == string(c.GetNonce()) {
			res.Duplicate, res.Epoch = true, s.keys[i].number
			return
		}
	}
	keys := slices.Clone(s.keys)
	if len(keys) == 0 {
		keys = append(keys, generation{kinds: wire.KeyKindsAll})
	}
	newest := keys[len(keys)-1].number
	// The root key was encrypted for this generation number, so only one of two
	// concurrent rotations may succeed.
	if c.GetGeneration() != newest+1 {
		res.Code, res.Current = wire.Code_KEYS_ROTATED, newest
		return
	}
	res.Epoch = newest + 1
	keys = append(keys, generation{
		number: res.Epoch, root: c.GetRoot(), nonce: c.GetNonce(), kinds: kinds,
		madeUS: s.timeUS, wallUS: s.wallUS, by: truncateNote(c.GetBy()),
	})
	for i := range keys {
		if keys[i].replacedUS == 0 && !isNewestGeneration(keys, i) {
			keys[i].replacedUS = max(s.timeUS, 1)
		}
	}
	if len(keys) > wire.KeyGenerationsMax {
		oldest := slices.IndexFunc(keys, func(g generation) bool { return g.replacedUS != 0 })
		keys = slices.Delete(keys, oldest, oldest+1)
	}
	s.keys = keys
	s.emitEvent(Event{Kind: EventKeys})
}

// isNewestGeneration reports whether keys[at] is the newest generation for at least one of the
// kinds of keys that it covers.
func isNewestGeneration(keys []generation, at int) bool {
	kinds := keys[at].kinds
	for _, later := range keys[at+1:] {
		kinds &^= later.kinds
	}
	return kinds != 0
}

// sweepKeyring drops the replaced generations whose retention has ended.
func (s *Store) sweepKeyring() {
	until, ok := s.NextKeyringExpiry()
	if !ok || s.timeUS < until {
		return
	}
	s.keys = slices.DeleteFunc(slices.Clone(s.keys), func(g generation) bool {
		return g.replacedUS != 0 && s.timeUS >= saturatingAdd(g.replacedUS, keyRetentionUS)
	})
	s.emitEvent(Event{Kind: EventKeys})
}

// NextKeyringExpiry returns the log time at which the next key generation is dropped. ok is
// false if no generation has been replaced.
func (s *Store) NextKeyringExpiry() (us uint64, ok bool) {
	for i := range s.keys {
		if r := s.keys[i].replacedUS; r != 0 && (!ok || saturatingAdd(r, keyRetentionUS) < us) {
			us, ok = saturatingAdd(r, keyRetentionUS), true
		}
	}
	return us, ok
}

// Keyring returns the keyring, sorted by generation. An empty result means that only
// generation 0 exists.
func (s *Store) Keyring() []*wire.KeyGeneration {
	var list []*wire.KeyGeneration
	for i := range s.keys {
		g := &s.keys[i]
		list = append(list, &wire.KeyGeneration{
			Generation: g.number, Root: g.root, Nonce: g.nonce, Kinds: g.kinds,
			MadeUs: g.madeUS, WallUs: g.wallUS, By: g.by, ReplacedUs: g.replacedUS,
		})
	}
	return list
}

func (h *hasher) addKeyring(keys []generation) {
	for i := range keys {
		g := &keys[i]
		h.addUint64(g.number)
		h.addBytes(g.root)
		h.addBytes(g.nonce)
		h.addUint64(uint64(g.kinds))
		h.addUint64(g.madeUS)
		h.addUint64(uint64(g.wallUS))
		h.addString(g.by)
		h.addUint64(g.replacedUS)
	}
}

// loadKeyring rebuilds the keyring from a snapshot. ok is false if the list violates
// the keyring's invariants.
func loadKeyring(list []*wire.KeyGeneration) (keys []generation, ok bool) {
	if len(list) > wire.KeyGenerationsMax {
		return nil, false
	}
	for i, p := range list {
		g := generation{
			number: p.GetGeneration(), root: p.GetRoot(), nonce: p.GetNonce(), kinds: p.GetKinds(),
			madeUS: p.GetMadeUs(), wallUS: p.GetWallUs(), by: p.GetBy(), replacedUS: p.GetReplacedUs(),
		}
		size := wire.WrappedRootBytes
		if g.number == 0 {
			size = 0
		}
		if len(g.root) != size || g.kinds == 0 || g.kinds&^wire.KeyKindsAll != 0 || i > 0 && g.number <= keys[i-1].number {
			return nil, false
		}
		keys = append(keys, g)
	}
	for i := range keys {
		if isNewestGeneration(keys, i) != (keys[i].replacedUS == 0) {
			return nil, false
		}
	}
	return keys, len(keys) == 0 || keys[len(keys)-1].number > 0
}
