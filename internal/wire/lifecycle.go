package wire

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"strings"
)

// TTLAfter returns the TTL, in microseconds, that the Write leaves a session whose TTL was ttlUS.
func (w *Write) TTLAfter(ttlUS uint64) uint64 {
	if w.GetTtlUs() != 0 && w.GetHook().GetShortenTtl() {
		return w.GetTtlUs()
	}
	return max(cmp.Or(w.GetAttributes().GetTtlUs(), ttlUS), w.GetTtlUs())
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
	id := typ + generatedMark + GeneratedID(nonce)
	return id + checkDigits(id)
}

// checkDigits returns the end of a generated id, given the rest. Without these digits, a chosen id that ends in a generated
// one, such as "wallet:doc:~3f9a…", would count as generated too, and nobody could open it.
func checkDigits(rest string) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(rest)))
}

// typedIDPrefix returns the prefix from which TypedID has made id. ok is false if id is no result of TypedID.
func typedIDPrefix(id string) (prefix string, ok bool) {
	const hashLength, checkLength = 2 * IDBytes, 2 * crc32.Size
	if len(id) < hashLength+checkLength {
		return "", false
	}
	rest, check := id[:len(id)-checkLength], id[len(id)-checkLength:]
	prefix, ok = strings.CutSuffix(rest[:len(rest)-hashLength], generatedMark)
	return prefix, ok && strings.Contains(prefix, ":") && check == checkDigits(rest)
}

// IsTypedID reports whether id has the form of a result of TypedID.
func IsTypedID(id string) bool {
	_, ok := typedIDPrefix(id)
	return ok
}

// MayOpen reports whether an Open with the nonce may open the id. Any nonce opens an id that is no result of TypedID.
func MayOpen(id string, nonce []byte) bool {
	prefix, isTyped := typedIDPrefix(id)
	return !isTyped || len(nonce) == IDBytes && id == TypedID(prefix, nonce)
}

// ChangesOnlyKeys reports whether a Write has no effect that would need an owner.
func (w *Write) ChangesOnlyKeys() bool {
	work := len(w.GetPushes()) + len(w.GetSends()) + len(w.GetTimers()) + len(w.GetMembers()) + len(w.GetExpel())
	return work == 0 && len(w.GetCollections()) == 0 && w.GetListing() == nil && !w.GetClose()
}
