package auth

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/MicahParks/jwkset"
	"github.com/golang-jwt/jwt/v5"
)

const (
	// maxAgeMin and maxAgeMax bound the time after which a key set is fetched again.
	maxAgeMin = 5 * time.Second
	maxAgeMax = time.Hour
	// fetchTimeout bounds one fetch, and keySetBytesMax its response.
	fetchTimeout   = 3 * time.Second
	keySetBytesMax = 1 << 20
)

// jwks is one response with a JSON Web Key Set (RFC 7517).
type jwks struct {
	keys     []verifyingKey // those that verify signatures
	unusable int            // the number of the others
	maxAge   time.Duration
	text     []json.RawMessage // of all keys
}

// verifyingKey is one key of a set. Its id and its algorithm may be empty.
type verifyingKey struct {
	id, algorithm string
	key           jwt.VerificationKey
}

func fetchJWKS(ctx context.Context, client *http.Client, url string) (*jwks, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, errors.Unwrap(err) // the *url.Error quotes the query
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the response has the status %s", resp.Status)
	}
	var body struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, keySetBytesMax)).Decode(&body); err != nil {
		return nil, fmt.Errorf("the response is no JSON of at most %d bytes: %w", keySetBytesMax, err)
	}
	if body.Keys == nil {
		return nil, errors.New(`the response has no member "keys"`)
	}
	set := parseJWKS(body.Keys)
	set.maxAge = maxAgeOf(resp.Header)
	return set, nil
}

func parseJWKS(keys []json.RawMessage) *jwks {
	set := &jwks{text: keys}
	for _, text := range keys {
		key, err := jwkset.NewJWKFromRawJSON(
			withoutCertificates(text),
			jwkset.JWKReadOptions{Validate: jwkset.JWKValidateOptions{SkipAll: true}},
		)
		if err == nil && verifiesSignatures(key) {
			members := key.MarshalPublic()
			set.keys = append(set.keys, verifyingKey{id: members.KID, algorithm: members.ALG.String(), key: key.Key()})
		} else {
			set.unusable++ // RFC 7517, section 5
		}
	}
	return set
}

// withoutCertificates removes the member x5c of a key. Nothing uses it, and Go refuses the certificates of some issuers.
func withoutCertificates(key json.RawMessage) json.RawMessage {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(key, &members) // the key is then refused
	delete(members, "x5c")
	text, _ := json.Marshal(members)
	return text
}

func verifiesSignatures(key jwkset.JWK) bool {
	members := key.MarshalPublic()
	use, operations := members.USE, members.KEYOPS
	if use != "" && use != jwkset.UseSig || len(operations) > 0 && !slices.Contains(operations, jwkset.KeyOpVerify) {
		return false
	}
	switch key.Key().(type) {
	case *rsa.PublicKey, *ecdsa.PublicKey, ed25519.PublicKey:
		return true
	}
	return false
}

// maxAgeOf returns how long a response stays fresh (RFC 9111, section 4.2), within the bounds.
func maxAgeOf(h http.Header) time.Duration {
	seconds := int64(maxAgeMax.Seconds())
	age, _ := strconv.ParseUint(h.Get("Age"), 10, 32)
	for directive := range strings.SplitSeq(strings.ToLower(strings.Join(h.Values("Cache-Control"), ",")), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(directive), "=")
		switch name {
		case "no-cache", "no-store":
			seconds = 0
		case "max-age":
			maxAge, _ := strconv.ParseUint(strings.Trim(value, `"`), 10, 32) // a malformed one counts as 0
			seconds = min(seconds, int64(maxAge)-int64(age))
		}
	}
	return max(time.Duration(seconds)*time.Second, maxAgeMin)
}

// has reports whether the set has a key with this id. The empty id stands for any key.
func (s *jwks) has(id string) bool {
	return slices.ContainsFunc(s.keys, func(k verifyingKey) bool { return id == "" || k.id == id })
}

// keysFor returns the keys with an id, as in has, that may be used with an algorithm.
func (s *jwks) keysFor(id, algorithm string) (found jwt.VerificationKeySet) {
	for _, k := range s.keys {
		if (id == "" || k.id == id) && (k.algorithm == "" || k.algorithm == algorithm) {
			found.Keys = append(found.Keys, k.key)
		}
	}
	return found
}
