package pki

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// A pass is a grant that a node has signed for one client instance of one session:
//
//	number of signatures (1 byte) || HMAC-SHA-256 signatures || wire.Grant
//
// It is signed with the cluster key and not with the key ring, because a client may be attached
// for months before it needs its pass. While a new cluster key replaces the former, a pass has a
// signature with each: the client may return to a node that knows only one of them.

// SignPass returns the pass with which an admitted client attaches to its session again. It
// returns nil if the grant cannot be encoded.
func (id *Identity) SignPass(session string, instance []byte, grant *wire.Grant) []byte {
	body, err := proto.Marshal(grant)
	if err != nil {
		return nil
	}
	keys := id.keysOfPasses()
	pass := []byte{byte(len(keys))}
	for _, key := range keys {
		pass = append(pass, signPass(key, session, instance, body)...)
	}
	return append(pass, body...)
}

// ReadPass returns the grant in a pass, or nil unless SignPass made the pass for this session
// and instance, and the grant is not older than the last lock-out.
func (id *Identity) ReadPass(pass []byte, session string, instance []byte) *wire.Grant {
	if len(pass) == 0 || len(pass) < 1+int(pass[0])*sha256.Size {
		return nil
	}
	signatures, body := pass[1:1+int(pass[0])*sha256.Size], pass[1+int(pass[0])*sha256.Size:]
	for _, key := range id.keysOfPasses() {
		want := signPass(key, session, instance, body)
		for signature := range slices.Chunk(signatures, sha256.Size) {
			if grant := new(wire.Grant); hmac.Equal(signature, want) && proto.Unmarshal(body, grant) == nil && id.isCurrent(grant) {
				return grant
			}
		}
	}
	return nil
}

// SealClaims encrypts a user's claims for a pass that strangers may see.
func (id *Identity) SealClaims(claims []byte) []byte {
	return cipherOfClaims(id.keysOfPasses()[0]).Seal(nil, nil, claims, nil)
}

// OpenClaims decrypts the result of SealClaims. It reports false if this node lacks the key.
func (id *Identity) OpenClaims(sealed []byte) (claims []byte, ok bool) {
	for _, key := range id.keysOfPasses() {
		if claims, err := cipherOfClaims(key).Open(nil, nil, sealed, nil); err == nil {
			return claims, true
		}
	}
	return nil, false
}

func cipherOfClaims(keyOfPasses []byte) cipher.AEAD {
	key, _ := hkdf.Expand(sha256.New, keyOfPasses, "baton claims", 32) // none of these fails with a key of this size
	block, _ := aes.NewCipher(key)
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

// derivedKeys are the keys of one purpose, with the material from which they were derived.
type derivedKeys struct {
	from *material
	keys [][]byte
}

// keysOfPasses returns the current keys of passes. It derives them once for each material, because that costs several
// times as much as a signature, and each attachment needs them.
func (id *Identity) keysOfPasses() [][]byte {
	m, known := id.current.Load(), id.passKeys.Load()
	if known == nil || known.from != m {
		known = &derivedKeys{m, m.clusterKeys("passes")}
		id.passKeys.Store(known)
	}
	return known.keys
}

func (id *Identity) isCurrent(grant *wire.Grant) bool {
	tag := id.Succession().Tag()
	return tag == nil || slices.Equal(tag, grant.GetLockOut())
}

func signPass(key []byte, session string, instance, body []byte) []byte {
	mac := hmac.New(sha256.New, key)
	for _, field := range [][]byte{[]byte(session), instance, body} {
		mac.Write(binary.BigEndian.AppendUint64(nil, uint64(len(field))))
		mac.Write(field)
	}
	return mac.Sum(nil)
}
