package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
)

// CredentialsMax bounds the credentials on record. A machine has two, its node's and its operator's.
const CredentialsMax = 512

// UnknownMaker stands for the maker of something that appeared without a request. It is the id of no credential.
const UnknownMaker = "unknown"

// Fingerprint returns the SHA-256 of a certificate's DER, in hex.
func Fingerprint(certificate []byte) string {
	sum := sha256.Sum256(certificate)
	return hex.EncodeToString(sum[:])
}

// Find returns the credential with the given id, or nil. t may be nil.
func (t *Trust) Find(id string) *Credential {
	for _, c := range t.GetCredentials() {
		if c.GetId() == id {
			return c
		}
	}
	return nil
}

// HasReplaced reports whether a lock-out has replaced the authority with the given Fingerprint. s may be nil.
func (s *Succession) HasReplaced(authority string) bool {
	return slices.IndexFunc(s.GetAuthorities(), func(ca []byte) bool { return Fingerprint(ca) == authority }) > 0
}

// Tag returns a few bytes that identify the lock-out, and that nobody could predict before it: the end of its
// authority's signature. It returns nil if s is nil.
func (s *Succession) Tag() []byte {
	if len(s.GetAuthorities()) == 0 {
		return nil
	}
	ca := s.Authorities[0]
	return ca[max(0, len(ca)-IDBytes):]
}
