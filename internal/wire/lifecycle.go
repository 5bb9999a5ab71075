package wire

import "strings"

// LifecycleLevel is the feature level from which a session's type creates it and raises its TTL, and from which messages,
// queries and listeners restart the TTL.
const LifecycleLevel = 3

// TTLAfter returns the TTL, in microseconds, that the Write leaves a session whose TTL was ttlUS.
func (w *Write) TTLAfter(ttlUS uint64) uint64 {
	if w.GetTtlUs() != 0 && w.GetHook().GetShortenTtl() {
		return w.GetTtlUs()
	}
	return max(ttlUS, w.GetTtlUs())
}

// generatedMark precedes the part of a typed id that derives from a nonce.
const generatedMark = "~"

// TypedID returns the generated id of a new session of a type, such as "doc:~3f9a…" for the type "doc". Instead of a type,
// typ may be a longer prefix that has a colon, such as "doc:eu-".
//
// Only an Open with the same nonce opens such an id, and nobody but the session's creator learns the nonce. So once the
// session has ended, its id never returns, although the cluster keeps no record of it.
func TypedID(typ string, nonce []byte) string {
	if !strings.Contains(typ, ":") {
		typ += ":"
	}
	return typ + generatedMark + GeneratedID(nonce)
}

// IsTypedID reports whether id has the form of a result of TypedID.
func IsTypedID(id string) bool {
	const digits = 2 * IDBytes
	if len(id) < digits {
		return false
	}
	prefix, hash := id[:len(id)-digits], id[len(id)-digits:]
	return strings.HasSuffix(prefix, generatedMark) && strings.Contains(prefix, ":") && strings.Trim(hash, "0123456789abcdef") == ""
}

// MayOpen reports whether an Open with the nonce may open the id. Any nonce opens an id that is no result of TypedID.
func MayOpen(id string, nonce []byte) bool {
	return !IsTypedID(id) || len(nonce) == IDBytes && strings.HasSuffix(id, GeneratedID(nonce))
}
