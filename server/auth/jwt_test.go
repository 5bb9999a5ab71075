package auth

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	rig.Must(t, err)
	return key
}

// token signs claims; edit changes them or the header.
func token(t *testing.T, key any, method jwt.SigningMethod, edit func(header map[string]any, c jwt.MapClaims)) string {
	t.Helper()
	claims := jwt.MapClaims{"sub": "ada", "iss": "issuer", "aud": "baton", "exp": time.Now().Add(time.Hour).Unix()}
	tok := jwt.NewWithClaims(method, claims)
	if edit != nil {
		edit(tok.Header, claims)
	}
	text, err := tok.SignedString(key)
	rig.Must(t, err)
	return text
}

func TestTokensByKeyFile(t *testing.T) {
	key, next := newKey(t), newKey(t)
	var file []byte
	for _, k := range []*ecdsa.PrivateKey{next, key} { // both are valid during a rotation
		der, err := x509.MarshalPKIXPublicKey(k.Public())
		rig.Must(t, err)
		file = append(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})...)
	}
	path := filepath.Join(t.TempDir(), "keys.pem")
	rig.Must(t, os.WriteFile(path, file, 0o600))
	authorize, err := JWT{Keys: path, Issuer: "issuer", Audience: "baton"}.Authorize(t.Context())
	rig.Must(t, err)
	set := func(claim string, value any) func(map[string]any, jwt.MapClaims) {
		return func(_ map[string]any, c jwt.MapClaims) { c[claim] = value }
	}
	es := jwt.SigningMethodES256
	for what, c := range map[string]struct {
		token string
		want  wire.Code
	}{
		"good":                   {token(t, key, es, nil), wire.Code_OK},
		"by the next key":        {token(t, next, es, nil), wire.Code_OK},
		"missing":                {"", wire.Code_NOT_AUTHORISED},
		"no token":               {"Bearer x", wire.Code_NOT_AUTHORISED},
		"by another key":         {token(t, newKey(t), es, nil), wire.Code_NOT_AUTHORISED},
		"not signed":             {token(t, jwt.UnsafeAllowNoneSignatureType, jwt.SigningMethodNone, nil), wire.Code_NOT_AUTHORISED},
		"signed with public key": {token(t, file, jwt.SigningMethodHS256, nil), wire.Code_NOT_AUTHORISED},
		"expired":                {token(t, key, es, set("exp", time.Now().Add(-time.Hour).Unix())), wire.Code_TOKEN_EXPIRED},
		"expired and forged":     {token(t, newKey(t), es, set("exp", time.Now().Add(-time.Hour).Unix())), wire.Code_NOT_AUTHORISED},
		"valid for ever":         {token(t, key, es, set("exp", nil)), wire.Code_NOT_AUTHORISED},
		"of another issuer":      {token(t, key, es, set("iss", "other")), wire.Code_NOT_AUTHORISED},
		"for another program":    {token(t, key, es, set("aud", "other")), wire.Code_NOT_AUTHORISED},
		"without a subject":      {token(t, key, es, set("sub", "")), wire.Code_NOT_AUTHORISED},
	} {
		who, err := authorize(t.Context(), Request{Resume: true, Credentials: []byte(c.token)})
		if wire.CodeOf(err) != c.want || err == nil && who.Name != "ada" {
			t.Errorf("a token that is %s: %+v, %v", what, who, err)
		}
	}
	// What has ended is decided by the time that the node passes on, not by its own clock.
	late := Request{Resume: true, Credentials: []byte(token(t, key, es, nil)), Now: time.Now().Add(2 * time.Hour)}
	if _, err := authorize(t.Context(), late); wire.CodeOf(err) != wire.Code_TOKEN_EXPIRED {
		t.Errorf("two hours later: %v", err)
	}
	// The file is read again when it changes, and stays in use while it cannot be.
	der, err := x509.MarshalPKIXPublicKey(next.Public())
	rig.Must(t, err)
	rig.Must(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	for range 2 {
		for signer, want := range map[*ecdsa.PrivateKey]wire.Code{key: wire.Code_NOT_AUTHORISED, next: wire.Code_OK} {
			_, err := authorize(
				t.Context(),
				Request{Resume: true, Credentials: []byte(token(t, signer, es, nil))},
			)
			if wire.CodeOf(err) != want {
				t.Errorf("after the rotation: %v, want %v", err, want)
			}
		}
		rig.Must(t, os.WriteFile(path, []byte("secret"), 0o600))
	}
	for _, file := range []string{path, path + ".missing"} {
		if _, err := (JWT{Keys: file}).Authorize(t.Context()); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
			t.Errorf("%s: %v", file, err)
		}
	}
}

// TestNoKeySet: while the issuer is down, clients are asked to come back.
func TestNoKeySet(t *testing.T) {
	issuer := httptest.NewServer(http.NotFoundHandler())
	issuer.Close()
	authorize, err := JWT{Keys: issuer.URL}.Authorize(t.Context())
	rig.Must(t, err)
	_, err = authorize(t.Context(), Request{Resume: true, Credentials: []byte(token(t, newKey(t), jwt.SigningMethodES256, nil))})
	if wire.CodeOf(err) != wire.Code_UNAVAILABLE {
		t.Errorf("%v", err)
	}
}

func jwk(t *testing.T, id string, k *ecdsa.PrivateKey) string {
	point, err := k.PublicKey.Bytes()
	rig.Must(t, err)
	enc := base64.RawURLEncoding.EncodeToString
	return fmt.Sprintf(`{"kty":"EC","crv":"P-256","kid":%q,"x":%q,"y":%q}`, id, enc(point[1:33]), enc(point[33:]))
}

// withKeyFile returns j's check for tokens that are signed with key.
func withKeyFile(t *testing.T, j JWT, key *ecdsa.PrivateKey) func(context.Context, Request) (handlers.Identity, error) {
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	rig.Must(t, err)
	j.Keys = filepath.Join(t.TempDir(), "keys.pem")
	rig.Must(t, os.WriteFile(j.Keys, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600))
	authorize, err := j.Authorize(t.Context())
	rig.Must(t, err)
	return authorize
}

// TestTokenOpensNoSession: whatever its claims say, a token only resumes a session, or logs in.
func TestTokenOpensNoSession(t *testing.T) {
	key := newKey(t)
	authorize := withKeyFile(t, JWT{Audience: "baton"}, key)
	for _, claim := range []any{nil, "*", "lobby", "{generated}", []string{"lobby", "user-{sub}"}} {
		text := token(t, key, jwt.SigningMethodES256, func(_ map[string]any, m jwt.MapClaims) { m["baton_sessions"] = claim })
		for _, r := range []Request{
			{Session: "lobby"},
			{Session: "user-ada"},
			{Session: wire.GeneratedID([]byte("nonce")), GeneratedID: true},
		} {
			r.Credentials = []byte(text)
			if _, err := authorize(t.Context(), r); wire.CodeOf(err) != wire.Code_NOT_AUTHORISED {
				t.Errorf("a token with the claim %v opens %q: %v", claim, r.Session, err)
			}
			r.Resume = true
			if _, err := authorize(t.Context(), r); err != nil {
				t.Errorf("a token with the claim %v resumes %q: %v", claim, r.Session, err)
			}
		}
	}
}

// TestReturningClient: it needs a token that is valid now, like any other client.
func TestReturningClient(t *testing.T) {
	key := newKey(t)
	issued := time.Now().Truncate(time.Second)
	end := issued.Add(time.Hour)
	text := token(t, key, jwt.SigningMethodES256, func(_ map[string]any, m jwt.MapClaims) {
		m["iat"] = issued.Unix()
		m["exp"] = end.Unix()
	})
	r := Request{Credentials: []byte(text), Resume: true}
	authorize := withKeyFile(t, JWT{Audience: "baton"}, key)
	id, err := authorize(t.Context(), r)
	if err != nil || !id.IssuedAt.Equal(issued) || !id.Expires.Equal(end.Add(clockSkew)) {
		t.Fatalf("%+v, %v", id, err)
	}
	r.Previous = &id
	if _, err := withKeyFile(t, JWT{Audience: "baton"}, newKey(t))(t.Context(), r); wire.CodeOf(err) != wire.Code_NOT_AUTHORISED {
		t.Errorf("after its key was removed: %v", err)
	}
	r.Now = id.Expires
	if _, err := authorize(t.Context(), r); wire.CodeOf(err) != wire.Code_TOKEN_EXPIRED {
		t.Errorf("after the token's end: %v", err)
	}
}

// TestUserClaim: the chosen claim names the user, and the identity has all claims.
func TestUserClaim(t *testing.T) {
	key := newKey(t)
	authorize := withKeyFile(t, JWT{Audience: "baton", UserClaim: "https://example.com/uid"}, key)
	for value, want := range map[any]string{"bob": "bob", uint64(1<<63 + 1): "9223372036854775809", "": "", nil: "", true: "", 1.5: ""} {
		text := token(t, key, jwt.SigningMethodES256, func(_ map[string]any, c jwt.MapClaims) {
			c["https://example.com/uid"] = value
			c["roles"] = []string{"editor"}
		})
		id, err := authorize(t.Context(), Request{Credentials: []byte(text), Resume: true})
		if want == "" && wire.CodeOf(err) != wire.Code_NOT_AUTHORISED {
			t.Errorf("the claim %v: %+v, %v", value, id, err)
		}
		if want != "" && (id.Name != want || !strings.Contains(string(id.Claims), `"roles":["editor"]`)) {
			t.Errorf("the claim %v: %q with %s, %v", value, id.Name, id.Claims, err)
		}
	}
}

func TestTokenForAnotherApplication(t *testing.T) {
	key := newKey(t)
	for _, c := range []struct {
		audience string
		claim    any
		want     wire.Code
	}{
		{"", "blog", wire.Code_NOT_AUTHORISED},
		{"", nil, wire.Code_OK},
		{"shop,app", []string{"blog", "app"}, wire.Code_OK},
		{"shop,app", "blog", wire.Code_NOT_AUTHORISED},
	} {
		text := token(t, key, jwt.SigningMethodES256, func(_ map[string]any, claims jwt.MapClaims) { claims["aud"] = c.claim })
		_, err := withKeyFile(t, JWT{Audience: c.audience}, key)(t.Context(), Request{Resume: true, Credentials: []byte(text)})
		if wire.CodeOf(err) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestSubjectMayBeANumber(t *testing.T) {
	key := newKey(t)
	text := token(t, key, jwt.SigningMethodES256, func(_ map[string]any, claims jwt.MapClaims) { claims["sub"], claims["jti"] = 42, 7 })
	who, err := withKeyFile(t, JWT{Audience: "baton"}, key)(t.Context(), Request{Resume: true, Credentials: []byte(text)})
	if who.Name != "42" {
		t.Errorf("%+v, %v", who, err)
	}
}

func TestKeyWithAnOddCertificate(t *testing.T) {
	const key = `{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo","x5c":["bm9uZQ=="]}`
	if set := parseJWKS([]json.RawMessage{[]byte(key)}); len(set.keys) != 1 {
		t.Errorf("%+v", set)
	}
}
