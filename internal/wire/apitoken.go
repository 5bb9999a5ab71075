package wire

import (
	"crypto/sha256"
	"strings"
	"unicode"
	"unicode/utf8"
)

// APITokensMax bounds the API tokens of a cluster.
const APITokensMax = 1024

// HashAPIToken returns the hash under which the cluster stores the token with the given text.
func HashAPIToken(text string) []byte {
	sum := sha256.Sum256([]byte(text))
	return sum[:]
}

// Label returns backend, app or dashboard.
func (r TokenRole) Label() string {
	return strings.ToLower(strings.TrimPrefix(r.String(), "TOKEN_ROLE_"))
}

// Covers reports whether the token's prefix matches a session id. A nil token covers no session.
func (t *APIToken) Covers(session string) bool {
	return t != nil && strings.HasPrefix(session, t.Prefix)
}

// Check returns BAD_REQUEST if a field of the token is invalid.
func (t *APIToken) Check() error {
	prefix, permission := t.GetPrefix(), t.GetPermission()
	switch role := t.GetRole(); {
	case !ValidAppCode(t.GetName()):
		return Errorf(Code_BAD_REQUEST, "a token's name has 1 to %d letters, digits and any of _.-", AppCodeBytesMax)
	case len(t.GetHash()) != sha256.Size:
		return Errorf(Code_BAD_REQUEST, "a token's hash is the SHA-256 of its text")
	case len(prefix) > SessionIDBytesMax || !utf8.ValidString(prefix) || strings.ContainsFunc(prefix, unicode.IsControl):
		return Errorf(Code_BAD_REQUEST, "a token's prefix has at most %d bytes of UTF-8, without control characters", SessionIDBytesMax)
	case role != TokenRole_TOKEN_ROLE_BACKEND && role != TokenRole_TOKEN_ROLE_APP && role != TokenRole_TOKEN_ROLE_DASHBOARD:
		return Errorf(Code_BAD_REQUEST, "a token's role is backend, app or dashboard")
	case role == TokenRole_TOKEN_ROLE_DASHBOARD && t.GetQuota() != nil:
		return Errorf(Code_BAD_REQUEST, "only the token of a back end or an app has a quota of sessions and bytes")
	case role != TokenRole_TOKEN_ROLE_BACKEND && t.GetRate() != 0:
		return Errorf(Code_BAD_REQUEST, "only the token of a back end has a rate")
	case role == TokenRole_TOKEN_ROLE_DASHBOARD && prefix != "":
		return Errorf(Code_BAD_REQUEST, "a token for the dashboard has no prefix: it shows the whole cluster")
	case role != TokenRole_TOKEN_ROLE_BACKEND && permission != Permission_PERMISSION_UNSPECIFIED:
		return Errorf(Code_BAD_REQUEST, "only the token of a back end has a permission")
	case role == TokenRole_TOKEN_ROLE_BACKEND && (permission < Permission_PERMISSION_LISTEN || permission > Permission_PERMISSION_INTERNAL):
		return Errorf(Code_BAD_REQUEST, "a token's permission is listen, call, close or internal")
	}
	return nil
}
