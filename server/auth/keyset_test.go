package auth

import (
	"crypto/ecdsa"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// issuer serves a key set to a keySet, in virtual time.
type issuer struct {
	t   *testing.T
	set *keySet

	mu           sync.Mutex
	body         string // empty while the issuer is down
	cacheControl string
	fetches      int
}

func startIssuer(t *testing.T, cacheControl string, keys ...string) *issuer {
	i := &issuer{t: t, cacheControl: cacheControl}
	i.publish(keys...)
	var err error
	i.set, err = openKeySet(
		t.Context(),
		JWT{Keys: "https://login.example.com/jwks.json"},
		&http.Client{Transport: i},
		slog.New(slog.DiscardHandler),
	)
	rig.Must(t, err)
	return i
}

func (i *issuer) RoundTrip(*http.Request) (*http.Response, error) {
	time.Sleep(10 * time.Millisecond)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.fetches++
	w := httptest.NewRecorder()
	w.Header().Set("Cache-Control", i.cacheControl)
	if i.body == "" {
		w.WriteHeader(http.StatusBadGateway)
	}
	fmt.Fprint(w, i.body)
	return w.Result(), nil
}

func (i *issuer) serve(body string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.body = body
}

func (i *issuer) publish(keys ...string) { i.serve(`{"keys":[` + strings.Join(keys, ",") + `]}`) }

// countFetches returns the number of fetches while fn runs.
func (i *issuer) countFetches(fn func()) int {
	count := func() int {
		i.mu.Lock()
		defer i.mu.Unlock()
		return i.fetches
	}
	before := count()
	fn()
	return count() - before
}

// expect checks the result for a token that key has signed under an id.
func (i *issuer) expect(when, id string, key *ecdsa.PrivateKey, want wire.Code) {
	i.t.Helper()
	r := Request{
		Credentials: []byte(token(i.t, key, jwt.SigningMethodES256, func(h map[string]any, _ jwt.MapClaims) { h["kid"] = id })),
	}
	err := i.set.verify(i.t.Context(), r, func(keys jwt.Keyfunc) error { return new(claims).parse(r, keys, nil) })
	if err != nil {
		err = refusalOf(err)
	}
	if wire.CodeOf(err) != want {
		i.t.Errorf("%s: %v, want %v", when, err, want)
	}
}

// TestNewKeyIsFound: all clients that come with a new key share one fetch, whether the key has a new id or an old one.
func TestNewKeyIsFound(t *testing.T) {
	for _, id := range []string{"next", "old"} {
		synctest.Test(t, func(t *testing.T) {
			old, next := newKey(t), newKey(t)
			i := startIssuer(t, "", jwk(t, "old", old))
			i.expect("the old key", "old", old, wire.Code_OK)
			if id == "next" {
				time.Sleep(refetchInterval) // a token with an old id waits for that by itself
			}
			i.publish(jwk(t, id, next))
			fetches := i.countFetches(func() {
				var clients sync.WaitGroup
				for range 10 {
					clients.Go(func() { i.expect("the new key as "+id, id, next, wire.Code_OK) })
				}
				clients.Wait()
			})
			if fetches != 1 {
				t.Errorf("%d fetches for the new key as %s", fetches, id)
			}
		})
	}
}

// TestRenewedTokenWaitsForItsKey: a returning client is refused for an unknown key only if its token is an old one.
func TestRenewedTokenWaitsForItsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := startIssuer(t, "", jwk(t, "old", newKey(t)))
		previous := &handlers.Identity{IssuedAt: time.Now().Add(-time.Minute)}
		for issued, want := range map[time.Time]wire.Code{previous.IssuedAt: wire.Code_NOT_AUTHORISED, time.Now(): wire.Code_UNAVAILABLE} {
			text := token(t, newKey(t), jwt.SigningMethodES256, func(h map[string]any, m jwt.MapClaims) {
				h["kid"] = "unknown"
				m["iat"] = issued.Unix()
			})
			r := Request{Credentials: []byte(text), Previous: previous}
			err := i.set.verify(t.Context(), r, func(keys jwt.Keyfunc) error { return new(claims).parse(r, keys, nil) })
			if err = refusalOf(err); wire.CodeOf(err) != want {
				t.Errorf("a token of %v: %v, want %v", issued, err, want)
			}
		}
	})
}

func TestForgedTokensCauseFewFetches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, forged := newKey(t), newKey(t)
		i := startIssuer(t, "", jwk(t, "a", key))
		fetches := i.countFetches(func() {
			var clients sync.WaitGroup
			for n := range 100 {
				clients.Go(func() { i.expect("a wrong signature", "a", forged, wire.Code_NOT_AUTHORISED) })
				clients.Go(func() { i.expect("an unknown id", fmt.Sprint(n), forged, wire.Code_UNAVAILABLE) })
				i.expect("a good token", "a", key, wire.Code_OK)
				time.Sleep(refetchInterval / 20)
			}
			clients.Wait()
		})
		if fetches > 6 {
			t.Errorf("%d fetches in five intervals", fetches)
		}
	})
}

// TestWithdrawnKey: a key ends with the set's max-age, although its tokens cause no fetch. A failed fetch keeps it.
func TestWithdrawnKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newKey(t), newKey(t)
		i := startIssuer(t, "public, max-age=60", jwk(t, "old", old))
		for _, broken := range []string{"", "{}", "<html>"} {
			i.serve(broken)
			time.Sleep(2 * time.Minute)
			i.expect("after the response "+broken, "old", old, wire.Code_OK)
			i.expect("a key that may be new, after the response "+broken, "old", next, wire.Code_UNAVAILABLE)
		}
		i.publish(jwk(t, "old", old))
		time.Sleep(maxAgeMin + time.Second)
		i.publish(jwk(t, "old", next))
		if fetches := i.countFetches(func() { time.Sleep(time.Minute) }); fetches != 1 {
			t.Errorf("%d fetches within max-age", fetches)
		}
		i.expect("after max-age", "old", old, wire.Code_NOT_AUTHORISED)
	})
}

func TestMaxAge(t *testing.T) {
	for _, c := range []struct {
		cacheControl, age string
		want              time.Duration
	}{
		{"", "", maxAgeMax},
		{"public, Max-Age=600, s-maxage=10", "", 600 * time.Second},
		{`max-age="600"`, "500", 100 * time.Second},
		{"max-age=600", "700", maxAgeMin},
		{"max-age=0", "", maxAgeMin},
		{"max-age=99999999999999999999", "", maxAgeMax},
		{"no-store, max-age=600", "", maxAgeMin},
	} {
		if got := maxAgeOf(http.Header{"Cache-Control": {c.cacheControl}, "Age": {c.age}}); got != c.want {
			t.Errorf("%q with the age %q: %v, want %v", c.cacheControl, c.age, got, c.want)
		}
	}
}

// TestUnusableKeys: such a key verifies nothing, and does not spoil its set.
func TestUnusableKeys(t *testing.T) {
	for _, member := range []string{`"use":"enc"`, `"use":"tls"`, `"key_ops":["deriveKey"]`, `"alg":"ES384"`, `"use":7`} {
		synctest.Test(t, func(t *testing.T) {
			good, other := newKey(t), newKey(t)
			unusable := "{" + member + "," + jwk(t, "a", other)[1:]
			i := startIssuer(t, "", unusable, `{"kty":"oct","kid":"a","k":"AA"}`, `{"kty":"new"}`, "null", jwk(t, "a", good))
			i.expect("the good key beside "+member, "a", good, wire.Code_OK)
			i.expect("the key with "+member, "a", other, wire.Code_NOT_AUTHORISED)
		})
	}
}

// TestUnknownKey: the error is retryable while the issuer is down and while it may be about to publish the key, and
// final only after that.
func TestUnknownKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := newKey(t), newKey(t)
		i := startIssuer(t, "", jwk(t, "old", old))
		i.expect("before the key is published", "next", next, wire.Code_UNAVAILABLE)
		time.Sleep(publishGrace)
		i.expect("when it is overdue", "next", next, wire.Code_NOT_AUTHORISED)
		i.serve("")
		time.Sleep(refetchInterval)
		i.expect("while the issuer is down", "next", next, wire.Code_UNAVAILABLE)
		i.expect("a known key while the issuer is down", "old", old, wire.Code_OK)
		i.publish(jwk(t, "next", next))
		time.Sleep(refetchInterval)
		i.expect("when it is published", "next", next, wire.Code_OK)
	})
}
