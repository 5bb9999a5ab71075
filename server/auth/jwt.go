// Package auth provides implementations of server.Config.Authorize and
// server.Config.Redis.Authenticate.
package auth

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/env/livefile"
	"github.com/baton-cluster/baton/internal/input"
	"github.com/baton-cluster/baton/internal/wire"
)

// JWT configures which JSON Web Tokens are accepted as a user's credentials. Such a user can open a session only if the
// AuthorizeOpen hook of the session's type allows that. You need JWT only to write your own server.Config.Authorize;
// otherwise use the cluster's setting auth.
type JWT struct {
	// Keys is public keys or certificates in PEM format, a file with these, or the URL of a JSON Web Key Set.
	// A file is read again when it changes. A set is fetched again after the max-age of its
	// Cache-Control header, from five seconds to an hour, and when no key of it verifies a token.
	Keys string
	// Issuer, if set, must match a token's claim iss.
	Issuer string
	// Audience is the name, or the names separated by commas, of which a token's claim aud must have one. Without it, a token
	// must have no such claim, because it was then issued for another application (RFC 7519, section 4.1.3).
	Audience string
	// UserClaim is the claim that names the user: a string or an integer. The default is sub. Revocations, openers
	// and the owners of sessions are stored by name, so they no longer apply to their users if it changes.
	UserClaim string
	// Log receives errors from reading or fetching keys, and warnings. It may be nil.
	Log *slog.Logger
	// CacheFile, if set, is a file that keeps the last key set of the URL. After a restart, those keys serve until a fetch succeeds.
	CacheFile string
	// OnFetch, if set, is called after each fetch of a key set. err is nil if the fetch has brought a usable key, and
	// hasKeys also counts the keys of earlier fetches.
	OnFetch func(hasKeys bool, err error)
}

// clockSkew is how far the issuer's clock and a node's may differ.
const clockSkew = 30 * time.Second

// methods lists the accepted signature algorithms, all with public keys. With a
// shared secret, a node could forge tokens.
var methods = []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"}

// Authorize returns a server.Config.Authorize that checks tokens. A client's identity has the
// name in UserClaim, the claim iat as IssuedAt, and all claims as Claims. It expires 30 seconds after the claim exp, which
// allows for the skew of clocks; the client then needs a new token. The key set is kept up to date until ctx ends.
func (j JWT) Authorize(ctx context.Context) (func(context.Context, Request) (handlers.Identity, error), error) {
	verify, err := j.openKeys(ctx)
	if err != nil {
		return nil, err
	}
	options := []jwt.ParserOption{jwt.WithValidMethods(methods), jwt.WithExpirationRequired(), jwt.WithLeeway(clockSkew)}
	if j.Issuer != "" {
		options = append(options, jwt.WithIssuer(j.Issuer))
	}
	if j.Audience != "" {
		options = append(options, jwt.WithAudience(append(splitAudiences(j.Audience), j.Audience)...))
	}
	options = slices.Clip(options)
	return func(ctx context.Context, r Request) (handlers.Identity, error) {
		if len(r.Credentials) == 0 {
			return handlers.Identity{}, notAuthorised("log in first: a JSON Web Token is needed to open a session")
		}
		var claims claims
		err := verify(ctx, r, func(keys jwt.Keyfunc) error { return claims.parse(r, keys, options) })
		if err != nil {
			return handlers.Identity{}, refusalOf(err)
		}
		if j.Audience == "" && len(claims.Audience) > 0 && !api.AcceptsAnyAudience(ctx, claims.Audience) {
			return handlers.Identity{}, notAuthorised(
				"the token is for the audience %q, and none is set here: if that is this application, set auth-audience",
				[]string(claims.Audience),
			)
		}
		user, err := claims.user(cmp.Or(j.UserClaim, "sub"))
		if err != nil {
			return handlers.Identity{}, err
		}
		if !r.Resume {
			return handlers.Identity{}, notAuthorised(
				"a JSON Web Token does not let %q open the session %q: let the authorizeOpen of its type decide, by a login, or use an open token",
				user,
				r.Session,
			)
		}
		id := handlers.Identity{Name: user, Claims: claims.text, Expires: claims.ExpiresAt.Add(clockSkew)}
		if claims.IssuedAt != nil {
			id.IssuedAt = claims.IssuedAt.Time
		}
		return id, nil
	}, nil
}

func splitAudiences(list string) (names []string) {
	for name := range strings.SplitSeq(list, ",") {
		if name = strings.TrimSpace(name); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// claims holds the registered claims of RFC 7519.
type claims struct {
	jwt.RegisteredClaims
	// Some issuers give these claims as numbers, which the fields of RegisteredClaims would refuse.
	Subject json.RawMessage `json:"sub"`
	ID      json.RawMessage `json:"jti"`

	text json.RawMessage // all claims, as the issuer has signed them
}

// parse verifies the token of a request, and fills in c.
func (c *claims) parse(r Request, keys jwt.Keyfunc, options []jwt.ParserOption) error {
	parser := jwt.NewParser(append(options, jwt.WithTimeFunc(requestClock(r)))...)
	token, err := parser.ParseWithClaims(string(r.Credentials), c, keys)
	if err == nil {
		c.text, err = parser.DecodeSegment(strings.Split(token.Raw, ".")[1])
	}
	return err
}

// refusalOf converts an error of parse to a *wire.Error.
func refusalOf(err error) error {
	if typed, ok := errors.AsType[*wire.Error](err); ok {
		return typed
	}
	if errors.Is(err, jwt.ErrTokenExpired) {
		return wire.Errorf(wire.Code_TOKEN_EXPIRED, "the token has expired: log in again")
	}
	return notAuthorised("the token is not accepted: %v", err)
}

// user returns the user's name from a claim. An integer gives its digits.
func (c *claims) user(claim string) (string, error) {
	var all map[string]json.RawMessage
	_ = json.Unmarshal(c.text, &all) // parse has read it
	var name string
	if json.Unmarshal(all[claim], &name) != nil && len(bytes.Trim(all[claim], "0123456789")) == 0 {
		name = string(all[claim])
	}
	if name == "" {
		return "", notAuthorised("the token names no user: its claim %q must be a string or an integer", claim)
	}
	return name, nil
}

// requestClock returns a function that returns r.Now, or the current time if
// r.Now is not set.
func requestClock(r Request) func() time.Time {
	if r.Now.IsZero() {
		return time.Now
	}
	return func() time.Time { return r.Now }
}

func notAuthorised(format string, args ...any) error {
	return wire.Errorf(wire.Code_NOT_AUTHORISED, format, args...)
}

// verifier calls parse with the keys for the token of r, and returns its error. It may call parse again with newer keys.
type verifier func(ctx context.Context, r Request, parse func(jwt.Keyfunc) error) error

// openKeys returns a verifier for j.Keys.
func (j JWT) openKeys(ctx context.Context) (verifier, error) {
	log := j.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	if strings.Contains(j.Keys, "-----BEGIN") {
		set, err := parseKeys([]byte(j.Keys))
		return func(_ context.Context, _ Request, parse func(jwt.Keyfunc) error) error {
			return parse(func(*jwt.Token) (any, error) { return set, nil })
		}, err
	}
	if !strings.HasPrefix(j.Keys, "https://") && !strings.HasPrefix(j.Keys, "http://") {
		file, err := livefile.Open(func() (jwt.VerificationKeySet, error) { return readKeys(j.Keys) }, log, j.Keys)
		return func(_ context.Context, _ Request, parse func(jwt.Keyfunc) error) error {
			return parse(func(*jwt.Token) (any, error) { return file.Get(), nil })
		}, err
	}
	set, err := openKeySet(ctx, j, http.DefaultClient, log)
	return set.verify, err
}

// readKeys reads the public keys in a PEM file.
func readKeys(file string) (set jwt.VerificationKeySet, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return set, wire.Errorf(wire.Code_BAD_REQUEST, "the token verification keys cannot be read: %w", err)
	}
	return parseKeys(text)
}

func parseKeys(file []byte) (set jwt.VerificationKeySet, _ error) {
	blocks, err := input.PEM(file)
	if err != nil {
		return set, wire.Errorf(wire.Code_BAD_REQUEST, "the token verification keys cannot be used: %w", err)
	}
	for _, block := range blocks {
		key, err := publicKey(block)
		if err != nil {
			return set, wire.Errorf(wire.Code_BAD_REQUEST, "the token verification keys cannot be used: %w", err)
		}
		set.Keys = append(set.Keys, key)
	}
	if len(set.Keys) == 0 {
		return set, wire.Errorf(wire.Code_BAD_REQUEST, "the token verification keys need a PEM block like -----BEGIN PUBLIC KEY-----")
	}
	return set, nil
}

func publicKey(block *pem.Block) (jwt.VerificationKey, error) {
	switch block.Type {
	case "PUBLIC KEY":
		return x509.ParsePKIXPublicKey(block.Bytes)
	case "RSA PUBLIC KEY":
		return x509.ParsePKCS1PublicKey(block.Bytes)
	case "CERTIFICATE":
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		return cert.PublicKey, nil
	}
	return nil, fmt.Errorf("PEM block %q is not a public key", block.Type)
}
