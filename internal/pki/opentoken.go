package pki

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// openTokenPrefix identifies an open token for nodes, for people, and for scanners that
// look for leaked secrets. The number rises with the format.
const openTokenPrefix = "baton-open-1."

// OpenTokenLifeMax is how long an open token may be valid.
const OpenTokenLifeMax = 24 * time.Hour

// OpenToken lets a client open one session, once. It is signed with the cluster's key ring,
// so the cluster stores nothing for a token until it is used.
type OpenToken struct {
	Session  string `json:"session"`
	Identity string `json:"identity,omitempty"`
	// Permission is the number of a baton.Permission; 0 is the default.
	Permission int32 `json:"permission,omitempty"`
	// IssuedUS is the Unix time in microseconds at which the token was issued.
	IssuedUS int64 `json:"issued_us"`
	// ExpiresUS is in log time.
	ExpiresUS uint64 `json:"expires_us"`
	// Nonce is the nonce of the single Open command that the token permits.
	Nonce []byte `json:"nonce"`
	// Issuer is the name of the API token with which a back end has made the token, or empty.
	Issuer string `json:"issuer,omitempty"`
	// Generation is the key ring generation of the signing key.
	Generation uint64 `json:"key"`
}

// IsOpenToken reports whether a client's credentials are meant to be an open token.
func IsOpenToken(credentials []byte) bool {
	return strings.HasPrefix(string(credentials), openTokenPrefix)
}

// SignOpenToken gives the token a random nonce, signs it, and returns its text,
// which is a secret.
func (r *Ring) SignOpenToken(t OpenToken) (string, error) {
	var key []byte
	t.Generation, key = r.Seal()
	t.Nonce = make([]byte, wire.IDBytes)
	rand.Read(t.Nonce)
	body, err := json.Marshal(t)
	if err != nil {
		return "", wire.Errorf(wire.Code_INTERNAL, "the open token cannot be encoded: %v", err)
	}
	signed := openTokenPrefix + base64.RawURLEncoding.EncodeToString(body)
	return signed + "." + base64.RawURLEncoding.EncodeToString(openTokenMAC(key, signed)), nil
}

func openTokenMAC(key []byte, signed string) []byte {
	mac := hmac.New(sha256.New, deriveKey(key, "baton open tokens"))
	mac.Write([]byte(signed))
	return mac.Sum(nil)
}

// ReadOpenToken verifies and decodes a token from SignOpenToken. It fails with
// TOKEN_UNKNOWN if this cluster did not sign the token or has since dropped the
// key; t then has only the Generation that the text names. It does not check expiry.
func (r *Ring) ReadOpenToken(text string) (t OpenToken, err error) {
	unknown := wire.Errorf(
		wire.Code_TOKEN_UNKNOWN,
		"this cluster did not make the open token, or has dropped its key since: get another one",
	)
	signed, sum := text, ""
	if i := strings.LastIndexByte(text, '.'); i > 0 {
		signed, sum = text[:i], text[i+1:]
	}
	body, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(signed, openTokenPrefix))
	if err != nil || json.Unmarshal(body, &t) != nil {
		return OpenToken{}, unknown
	}
	key, ok := r.SealOf(t.Generation)
	// Reject an expiry that no token of a replaced key can have. Otherwise a
	// stolen key could sign tokens until the ring drops it, a week later.
	if end := r.replacedAt(t.Generation); end != 0 && t.ExpiresUS > end+uint64(OpenTokenLifeMax.Microseconds()) {
		ok = false
	}
	if r.IsLockedOut(t.Generation) {
		ok = false
	}
	given, err := base64.RawURLEncoding.DecodeString(sum)
	if !ok || err != nil || !hmac.Equal(given, openTokenMAC(key, signed)) {
		return OpenToken{Generation: t.Generation}, unknown
	}
	return t, nil
}
