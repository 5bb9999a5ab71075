// Package auth provides implementations of server.Config.Authorize and
// server.Config.RedisLogin.
package auth

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/internal/env/livefile"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
)

// JWT configures which JSON Web Tokens let a client open sessions.
type JWT struct {
	// Keys is a PEM file with public keys or certificates, or the URL of a JSON Web Key Set.
	// A file is read again when it changes. A set is fetched again every hour, and when a token
	// names a key that is not in it.
	Keys string
	// Issuer and Audience, if set, must match a token's iss and aud claims. Set
	// Audience if other applications get tokens from the same issuer; otherwise
	// their tokens are valid here too.
	Issuer, Audience string
	// Sessions lists patterns of the ids that every user may open, for example
	// "user-{sub}". {sub} stands for the token's subject, and a final * for any
	// text. A token may name further ids in its claim baton_sessions, a string or
	// a list of strings, also with a final *. Beyond these a user may open only
	// sessions whose id the client library has generated. Resuming a session
	// requires its secret, but no matching pattern.
	Sessions []string
	// Expire makes clients present a new token when theirs expires. By default a client that was
	// admitted keeps its session, as long as its token has a valid signature.
	Expire bool
	// Log receives errors from reading or fetching keys. It may be nil.
	Log *slog.Logger
}

// clockSkew is how far the issuer's clock and a node's may differ.
const clockSkew = 30 * time.Second

// methods lists the accepted signature algorithms, all with public keys. With a
// shared secret, a node could forge tokens.
var methods = []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"}

// Authorize returns a server.Config.Authorize that checks tokens. A client's identity is the
// token's subject, and its IssuedAt the claim iat. The key set is kept up to date until ctx ends.
func (j JWT) Authorize(ctx context.Context) (func(context.Context, server.AuthRequest) (server.Identity, error), error) {
	keys, err := j.keys(ctx)
	if err != nil {
		return nil, err
	}
	options := []jwt.ParserOption{jwt.WithValidMethods(methods), jwt.WithExpirationRequired(), jwt.WithLeeway(clockSkew)}
	if j.Issuer != "" {
		options = append(options, jwt.WithIssuer(j.Issuer))
	}
	if j.Audience != "" {
		options = append(options, jwt.WithAudience(j.Audience))
	}
	options = slices.Clip(options)
	return func(ctx context.Context, r server.AuthRequest) (server.Identity, error) {
		if len(r.Credentials) == 0 {
			return server.Identity{}, notAuthorised("log in first: a JSON Web Token is needed to open a session")
		}
		var claims claims
		err := claims.parse(r, keys(ctx, r), options, r.Previous == nil || j.Expire)
		if err != nil {
			return server.Identity{}, err
		}
		if !r.Resume && !r.GeneratedID && !j.mayOpen(&claims, r.Session) {
			return server.Identity{}, notAuthorised("the token does not let %q open the session %q: leave the id to the client library, or name it in the claim baton_sessions or in --auth-sessions", claims.Subject, r.Session)
		}
		id := server.Identity{Name: claims.Subject}
		if claims.IssuedAt != nil {
			id.IssuedAt = claims.IssuedAt.Time
		}
		if j.Expire {
			id.Expires = claims.ExpiresAt.Add(clockSkew)
		}
		return id, nil
	}, nil
}

// claims holds the registered claims of RFC 7519, and the session ids that the
// token may open.
type claims struct {
	jwt.RegisteredClaims
	Sessions jwt.ClaimStrings `json:"baton_sessions"`
	// ignoreExpiry makes the token valid after its expiry.
	ignoreExpiry bool
}

// GetExpirationTime implements jwt.Claims.
func (c *claims) GetExpirationTime() (*jwt.NumericDate, error) {
	if c.ignoreExpiry && c.ExpiresAt != nil {
		return jwt.NewNumericDate(c.ExpiresAt.AddDate(1000, 0, 0)), nil
	}
	return c.ExpiresAt, nil
}

// parse verifies the token of a request, and fills in c. All errors are *wire.Error.
func (c *claims) parse(r server.AuthRequest, key jwt.Keyfunc, options []jwt.ParserOption, checkExpiry bool) error {
	c.ignoreExpiry = !checkExpiry
	_, err := jwt.NewParser(append(options, jwt.WithTimeFunc(requestClock(r)))...).ParseWithClaims(string(r.Credentials), c, key)
	if typed, ok := errors.AsType[*wire.Error](err); ok {
		return typed
	}
	switch {
	case errors.Is(err, jwt.ErrTokenExpired):
		return wire.Errorf(wire.Code_TOKEN_EXPIRED, "the token has expired: log in again")
	case err != nil:
		return notAuthorised("the token is not accepted: %v", err)
	case c.Subject == "":
		return notAuthorised("the token has no subject")
	}
	return nil
}

// mayOpen reports whether a pattern of j or of the token matches a session id.
func (j JWT) mayOpen(c *claims, id string) bool {
	return slices.ContainsFunc(slices.Concat(j.Sessions, c.Sessions), func(pattern string) bool {
		text, isPrefix := strings.CutSuffix(pattern, "*") // cut first, so that a * in the subject is not a wildcard
		text = strings.ReplaceAll(text, "{sub}", c.Subject)
		return id == text || isPrefix && strings.HasPrefix(id, text)
	})
}

// requestClock returns a function that returns r.Now, or the current time if
// r.Now is not set.
func requestClock(r server.AuthRequest) func() time.Time {
	if r.Now.IsZero() {
		return time.Now
	}
	return func() time.Time { return r.Now }
}

func notAuthorised(format string, args ...any) error {
	return wire.Errorf(wire.Code_NOT_AUTHORISED, format, args...)
}

// keys returns a function that looks up the verification keys for a request's
// token, in the file or at the URL that j.Keys names.
func (j JWT) keys(ctx context.Context) (func(context.Context, server.AuthRequest) jwt.Keyfunc, error) {
	log := j.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	if !strings.HasPrefix(j.Keys, "https://") && !strings.HasPrefix(j.Keys, "http://") {
		file, err := livefile.Open(func() (jwt.VerificationKeySet, error) { return readKeys(j.Keys) }, log, j.Keys)
		return func(context.Context, server.AuthRequest) jwt.Keyfunc {
			return func(*jwt.Token) (any, error) { return file.Get(), nil }
		}, err
	}
	set, err := openKeySet(ctx, j.Keys, log)
	return set.keyfunc, err
}

// readKeys reads the public keys in a PEM file.
func readKeys(file string) (set jwt.VerificationKeySet, err error) {
	rest, err := os.ReadFile(file)
	if err != nil {
		return set, wire.Errorf(wire.Code_BAD_REQUEST, "the token verification keys cannot be read: %w", err)
	}
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		key, err := publicKey(block)
		if err != nil {
			return set, wire.Errorf(wire.Code_BAD_REQUEST, "%s: %w", file, err)
		}
		set.Keys = append(set.Keys, key)
	}
	if len(set.Keys) == 0 {
		return set, wire.Errorf(wire.Code_BAD_REQUEST, "%s has no public key: it must be a PEM file with blocks like -----BEGIN PUBLIC KEY-----", file)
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
