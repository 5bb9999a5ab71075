package pki

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"encoding/binary"
	"io"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// The key ring. The replicated state has one root key for each generation,
// wrapped with the cluster's secret, so that neither log nor backup contains a
// usable key. The keys of all kinds that were rotated together are derived from
// one root. Generation 0 has no root: its keys are derived from the secret
// itself, so that a node has keys before it has received the ring.

// purposeWrap is the purpose of the key that wraps root keys, and the prefix of
// the wrapping's additional authenticated data.
const purposeWrap = "key ring root"

// Ring is the decrypted key ring. It is immutable.
type Ring struct {
	id      *Identity
	lockOut *wire.Succession // of id, when the ring was opened
	gens    []ringGeneration // sorted by generation number; never empty
}

type ringGeneration struct {
	number uint64
	root   []byte // nil for generation 0, whose keys are derived from the cluster's secret
	former bool   // root was wrapped with a secret that is no longer current
	kinds  uint32
	endUS  uint64        // log time when it was replaced; 0: still the newest for some kind
	seal   func() []byte // returns the seal key, cached because every move needs it
}

// NewRoot creates the root key of a generation and wraps it for the given
// cluster. It fails if rand does, and with NOT_AUTHORISED for an operator.
func (id *Identity) NewRoot(clusterID []byte, generation uint64, rand io.Reader) (wrapped []byte, err error) {
	if err := id.checkSecret(); err != nil {
		return nil, err
	}
	return newRoot(id.ClusterKey(purposeWrap), clusterID, generation, rand)
}

func newRoot(wrapKey, clusterID []byte, generation uint64, rand io.Reader) (wrapped []byte, err error) {
	aead, err := newWrapCipher(wrapKey)
	if err != nil {
		return nil, err
	}
	buf := make([]byte, wire.RootBytes+aead.NonceSize(), wire.RootBytes+wire.WrappedRootBytes)
	if _, err := io.ReadFull(rand, buf); err != nil {
		return nil, wire.Errorf(wire.Code_INTERNAL, "no randomness for a key: %v", err)
	}
	root, nonce := buf[:wire.RootBytes], buf[wire.RootBytes:]
	return aead.Seal(slices.Clone(nonce), nonce, root, wrapAdditionalData(clusterID, generation)), nil
}

// OpenRing decrypts the key ring from the replicated state. It fails with
// KEYS_UNREADABLE if the ring was wrapped with another secret or for another
// cluster.
func (id *Identity) OpenRing(clusterID []byte, keys []*wire.KeyGeneration) (*Ring, error) {
	r := &Ring{id: id, lockOut: id.Succession()}
	if len(keys) == 0 {
		r.addGeneration(ringGeneration{kinds: wire.KeyKindsAll})
		return r, nil
	}
	if err := id.checkSecret(); err != nil {
		return nil, err
	}
	for _, k := range keys {
		g := ringGeneration{number: k.GetGeneration(), kinds: k.GetKinds(), endUS: k.GetReplacedUs()}
		if g.number > 0 {
			if g.root, g.former = id.unwrapRootKey(k.GetRoot(), wrapAdditionalData(clusterID, g.number)); g.root == nil {
				return nil, wire.Errorf(
					wire.Code_KEYS_UNREADABLE,
					"generation %d of the cluster's key ring cannot be decrypted with this node's %s: the file or the data belongs to another cluster; start the node with the PKI files and the data directory that belong together",
					g.number,
					clusterKeyFile,
				)
			}
		}
		r.addGeneration(g)
	}
	return r, nil
}

func (r *Ring) addGeneration(g ringGeneration) {
	g.seal = sync.OnceValue(func() []byte { return r.deriveKey(&g, wire.KeyKind_KEY_KIND_SEAL) })
	r.gens = append(r.gens, g)
}

func (id *Identity) checkSecret() error {
	if len(id.current.Load().secrets) > 0 {
		return nil
	}
	return wire.Errorf(wire.Code_NOT_AUTHORISED, "%s has no %s: only nodes handle keys", describeHolder(id.role, id.name), clusterKeyFile)
}

// unwrapRootKey unwraps a root key. root is nil if no secret of cluster.key decrypts
// it; former reports that the secret is no longer current.
func (id *Identity) unwrapRootKey(wrapped, data []byte) (root []byte, former bool) {
	if len(wrapped) != wire.WrappedRootBytes {
		return nil, false
	}
	m := id.current.Load()
	for _, secret := range m.secrets {
		aead, err := newWrapCipher(clusterKey(secret, purposeWrap))
		if err != nil {
			return nil, false
		}
		if root, err := aead.Open(nil, wrapped[:aead.NonceSize()], wrapped[aead.NonceSize():], data); err == nil {
			return root, !slices.ContainsFunc(m.keys, func(key []byte) bool { return bytes.Equal(key, secret) })
		}
	}
	return nil, false
}

func newWrapCipher(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, wire.Errorf(wire.Code_INTERNAL, "the key ring's cipher: %v", err)
	}
	return cipher.NewGCM(block)
}

func wrapAdditionalData(clusterID []byte, generation uint64) []byte {
	buf := binary.BigEndian.AppendUint64([]byte(purposeWrap), generation)
	return append(buf, clusterID...)
}

// Generation returns the number of the newest generation.
func (r *Ring) Generation() uint64 { return r.gens[len(r.gens)-1].number }

// Former reports whether keys in use are wrapped with a secret that is no
// longer current (see Replace). If so, the cluster needs a new generation.
func (r *Ring) Former() bool {
	for kind := range purposeOf {
		if r.newestGenerationWith(kind).former {
			return true
		}
	}
	return false
}

// deriveKey returns a generation's key of the given kind.
func (r *Ring) deriveKey(g *ringGeneration, kind wire.KeyKind) []byte {
	if g.root != nil {
		return deriveKey(g.root, "baton key: "+purposeOf[kind])
	}
	if kind == wire.KeyKind_KEY_KIND_SEAL { // this key's derivation does not include a generation
		return r.id.ClusterKey(purposeOf[kind])
	}
	return r.id.generationZeroKey(purposeOf[kind])
}

var purposeOf = map[wire.KeyKind]string{
	wire.KeyKind_KEY_KIND_TICKET:  "session ticket",
	wire.KeyKind_KEY_KIND_ADDRESS: "address token",
	wire.KeyKind_KEY_KIND_SEAL:    "seal",
}

// newestGenerationWith returns the newest generation that has a key of the kind. The
// replicated state always keeps such a generation; if there is none, it returns generation 0.
func (r *Ring) newestGenerationWith(kind wire.KeyKind) *ringGeneration {
	for i := len(r.gens) - 1; i >= 0; i-- {
		if r.gens[i].kinds&uint32(kind) != 0 {
			return &r.gens[i]
		}
	}
	none := ringGeneration{}
	none.seal = func() []byte { return r.deriveKey(&none, wire.KeyKind_KEY_KIND_SEAL) }
	return &none
}

// ticketKeys returns the TLS session ticket keys. The first key encrypts; all keys
// decrypt.
func (r *Ring) ticketKeys() (keys [][32]byte) {
	for i := len(r.gens) - 1; i >= 0; i-- {
		if g := &r.gens[i]; g.kinds&uint32(wire.KeyKind_KEY_KIND_TICKET) != 0 {
			keys = append(keys, [32]byte(r.deriveKey(g, wire.KeyKind_KEY_KIND_TICKET)))
		}
	}
	return keys
}

// AddressToken returns the key that encrypts QUIC address validation tokens.
func (r *Ring) AddressToken() [32]byte {
	return [32]byte(r.deriveKey(r.newestGenerationWith(wire.KeyKind_KEY_KIND_ADDRESS), wire.KeyKind_KEY_KIND_ADDRESS))
}

// Seal returns the current key for sealing connection state, and its
// generation. The caller must not modify the key.
func (r *Ring) Seal() (generation uint64, key []byte) {
	g := r.newestGenerationWith(wire.KeyKind_KEY_KIND_SEAL)
	return g.number, g.seal()
}

// SealOf returns the seal key of a generation, for decryption. ok is false if
// the ring does not have that key.
func (r *Ring) SealOf(generation uint64) (key []byte, ok bool) {
	for i := range r.gens {
		if g := &r.gens[i]; g.number == generation && g.kinds&uint32(wire.KeyKind_KEY_KIND_SEAL) != 0 {
			return g.seal(), true
		}
	}
	return nil, false
}

// IsLockedOut reports whether a locked-out machine may know a generation. The ring has such generations only while the
// ring or the replicated state is older than the node's files.
func (r *Ring) IsLockedOut(generation uint64) bool {
	s := r.id.Succession()
	return s != r.lockOut ||
		s != nil && slices.ContainsFunc(r.gens, func(g ringGeneration) bool { return g.number == generation && g.former })
}

// replacedAt returns the log time at which a generation was replaced, or 0 if
// it was not.
func (r *Ring) replacedAt(generation uint64) uint64 {
	for i := range r.gens {
		if r.gens[i].number == generation {
			return r.gens[i].endUS
		}
	}
	return 0
}

// UserTLS is the TLS configuration of a user port. Its ticket keys change while
// it serves.
type UserTLS struct {
	config *tls.Config // given to the listener
	base   *tls.Config // used for client handshakes; has the ticket keys
}

// Config returns the configuration for the listener. The caller must not modify
// it.
func (u *UserTLS) Config() *tls.Config { return u.config }

// SetRing makes later handshakes use the ring's ticket keys.
func (u *UserTLS) SetRing(r *Ring) { u.base.SetSessionTicketKeys(r.ticketKeys()) }
