package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// A session's secret can be narrowed, but not widened. The secrets form a hash chain:
//
//	close   the 32 bytes that the opener chose
//	call    0x02 || SHA-256("baton narrow" || close)
//	listen  0x01 || SHA-256("baton narrow" || call)
//
// The first byte of a narrowed secret is its Permission. The log keeps only the SHA-256 of the
// listen secret, so it verifies all three.

// SecretPermission returns the highest permission that a secret can give, and
// PERMISSION_UNSPECIFIED if the secret is malformed.
func SecretPermission(secret []byte) Permission {
	switch {
	case len(secret) == SecretBytes:
		return Permission_PERMISSION_CLOSE
	case len(secret) == 1+SecretBytes && Permission(secret[0]) < Permission_PERMISSION_CLOSE:
		return Permission(secret[0])
	}
	return Permission_PERMISSION_UNSPECIFIED
}

// CheckSecret returns BAD_SECRET if a secret is malformed.
func CheckSecret(secret []byte) error {
	if SecretPermission(secret) == Permission_PERMISSION_UNSPECIFIED {
		return Errorf(
			Code_BAD_SECRET,
			"invalid secret of %d bytes: a session's secret has %d, and a narrowed one %d",
			len(secret),
			SecretBytes,
			1+SecretBytes,
		)
	}
	return nil
}

// NarrowSecret returns the secret of the same session that gives at most p, and at least
// PERMISSION_LISTEN. It returns secret itself if that gives no more, or is malformed.
func NarrowSecret(secret []byte, p Permission) []byte {
	for has := SecretPermission(secret); has > max(p, Permission_PERMISSION_LISTEN); has-- {
		sum := sha256.Sum256(append([]byte("baton narrow"), secret...))
		secret = append([]byte{byte(has - 1)}, sum[:]...)
	}
	return secret
}

// HashSecret returns the hash that the log keeps of a session's secret. It is the same for the
// narrowed secrets. Secrets are random and long, so a plain hash cannot be searched.
func HashSecret(secret []byte) []byte {
	sum := sha256.Sum256(NarrowSecret(secret, Permission_PERMISSION_LISTEN))
	return sum[:]
}

// GeneratedID returns the session id that a client library derives from the nonce of its Open.
// Only the holder of the nonce can open a session of this id as a generated one.
func GeneratedID(nonce []byte) string {
	sum := sha256.Sum256(append([]byte("baton id"), nonce...))
	return hex.EncodeToString(sum[:IDBytes])
}

// RequestedPermission returns the permission that an attach request with a secret
// or a login requests.
func (a *AttachReq) RequestedPermission() Permission {
	if a.GetListen() {
		return Permission_PERMISSION_LISTEN
	}
	if a.GetLogin() {
		return Permission_PERMISSION_CLOSE
	}
	return SecretPermission(a.GetSecret())
}

// Label returns the permission's name as the command line and the docs print it.
func (p Permission) Label() string {
	return strings.ToLower(strings.TrimPrefix(p.String(), "PERMISSION_"))
}

// LacksClaims reports whether the client's credentials have claims, of which g has only the hash, as a pass has. No hook
// and no handler may run with such a grant.
func (g *Grant) LacksClaims() bool { return len(g.GetClaimsHash()) > 0 && len(g.GetClaims()) == 0 }

// ErrClosesTyped refuses a user who asks to close a session that has a type.
var ErrClosesTyped = Errorf(
	Code_PERMISSION_DENIED,
	"a user cannot delete a session that has a type: call a handler that runs tx.destroy(), such as the call destroy of a chat",
)
