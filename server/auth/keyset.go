package auth

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/livefile"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// refetchInterval is the minimum time between a fetch and the next one that a token causes.
	refetchInterval = 2 * time.Second
	// publishGrace is how long an issuer may sign with a key before its key set has that key.
	publishGrace = time.Minute
	// unknownKeysMax bounds the unknown key ids that are remembered.
	unknownKeysMax = 4096
)

var (
	errNoKeys      = wire.Errorf(wire.Code_UNAVAILABLE, "the token verification keys cannot be fetched: retry")
	errKeyIsNew    = wire.Errorf(wire.Code_UNAVAILABLE, "the issuer's key set does not have the token's key yet: retry")
	errKeyNotInSet = errors.New("its key is not in the issuer's key set")
)

// keySet keeps the key set at a URL up to date. A token that no key verifies gets a retryable error while the set
// cannot be fetched, and while a key with a new id may be about to appear.
type keySet struct {
	ctx    context.Context // ends all fetches
	url    string
	name   string // url for the log: without its query, which may be a secret
	client *http.Client
	log    *slog.Logger
	report func(hasKeys bool, err error) // JWT.OnFetch
	cache  keyCache

	last atomic.Pointer[fetchResult]
	// fetching is a lock with a cancellable wait, held during a fetch.
	fetching chan struct{}
	fetched  chan struct{} // tells refresh that last has changed

	mu      sync.Mutex
	unknown map[uint64]time.Time // when a key id was first seen, by its hash
}

type fetchResult struct {
	*jwks  // the previous one if the fetch has failed
	began  time.Time
	failed bool
}

func openKeySet(ctx context.Context, j JWT, client *http.Client, log *slog.Logger) (*keySet, error) {
	address := j.Keys
	if _, err := url.ParseRequestURI(address); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the key set at %s cannot be used: %w", address, err)
	}
	s := &keySet{
		ctx: ctx, url: address, client: client, log: log, report: j.OnFetch, cache: keyCache(j.CacheFile),
		fetching: make(chan struct{}, 1), fetched: make(chan struct{}, 1), unknown: map[uint64]time.Time{},
	}
	s.name, _, _ = strings.Cut(address, "?")
	s.last.Store(&fetchResult{jwks: s.cache.load(address)})
	_ = s.reload() // a node starts also while the issuer is down
	go s.refresh()
	livefile.Register(s, s.name, (*keySet).reload)
	return s, nil
}

// refresh fetches the set whenever it is older than its max-age, and retries a failed fetch.
func (s *keySet) refresh() {
	for {
		last := s.last.Load()
		wait := last.maxAge
		if last.failed {
			wait = maxAgeMin
		}
		select {
		case <-s.ctx.Done():
			return
		case <-s.fetched:
		case <-time.After(time.Until(last.began.Add(wait))):
			_ = s.reload()
		}
	}
}

// reload fetches the set now, unless it is no longer in use.
func (s *keySet) reload() error {
	if s.ctx.Err() != nil {
		return nil
	}
	s.fetching <- struct{}{}
	defer func() { <-s.fetching }()
	return s.fetch()
}

// fetch replaces the keys, or keeps them if it fails. s.fetching is held.
func (s *keySet) fetch() error {
	previous := s.last.Load()
	result := &fetchResult{jwks: previous.jwks, began: time.Now()}
	set, err := fetchJWKS(s.ctx, s.client, s.url)
	if err != nil {
		result.failed = true
		s.log.Error("the key set cannot be fetched; its former keys stay in use", "url", s.name, "err", err)
	} else {
		result.jwks = set
		if err := s.cache.store(s.url, set); err != nil {
			s.log.Warn("the key set cannot be kept for a restart", "err", err)
		}
	}
	if result.unusable > previous.unusable {
		s.log.Info("the key set has keys that cannot verify tokens", "url", s.name, "usable", len(result.keys), "unusable", result.unusable)
	}
	s.last.Store(result)
	switch {
	case s.report == nil:
	case err == nil && len(set.keys) == 0:
		s.report(false, errors.New("the set has no key that verifies signatures"))
	default:
		s.report(len(result.keys) > 0, err)
	}
	select {
	case s.fetched <- struct{}{}:
	default:
	}
	return err
}

// refetch makes sure that a fetch has begun after since. Concurrent requests share that fetch. If the last one began
// within refetchInterval, refetch waits for the rest of it, or returns at once if wait is false. It fails if ctx ends.
func (s *keySet) refetch(ctx context.Context, since time.Time, wait bool) error {
	select {
	case s.fetching <- struct{}{}:
		defer func() { <-s.fetching }()
	case <-ctx.Done():
		return ctx.Err()
	}
	began := s.last.Load().began
	rest := time.Until(began.Add(refetchInterval))
	if began.After(since) || rest > 0 && !wait {
		return nil
	}
	if rest > 0 {
		if err := env.Sleep(ctx, env.OSClock{}, rest); err != nil {
			return err
		}
	}
	_ = s.fetch() // the caller reads s.last
	return nil
}

// verify is a verifier. If the signature does not fit the key with the token's id, the issuer may have replaced that key.
// Only a set that was fetched after the token had arrived tells that from a forgery.
func (s *keySet) verify(ctx context.Context, r Request, parse func(jwt.Keyfunc) error) error {
	arrived := time.Now()
	hasKeys := false // otherwise the token has failed before its signature was checked
	keys := func(t *jwt.Token) (any, error) {
		id, _ := t.Header["kid"].(string)
		set, err := s.withKey(ctx, id, isReturning(r, t), arrived, requestClock(r)())
		if err != nil {
			return nil, err
		}
		hasKeys = true
		found := set.keysFor(id, t.Method.Alg())
		if len(found.Keys) == 0 {
			return nil, jwt.ErrTokenSignatureInvalid
		}
		return found, nil
	}
	err := parse(keys)
	if !hasKeys || !errors.Is(err, jwt.ErrTokenSignatureInvalid) {
		return err
	}
	if s.refetch(ctx, arrived, true) != nil || s.last.Load().failed {
		return errNoKeys
	}
	return parse(keys)
}

// isReturning reports whether a client returns with a token that is no newer than its last one. The key of a renewed token
// may be as new as that of a new client.
func isReturning(r Request, t *jwt.Token) bool {
	if r.Previous == nil {
		return false
	}
	issued, _ := t.Claims.GetIssuedAt() // not verified yet, so it only chooses between two refusals
	return issued == nil || !issued.After(r.Previous.IssuedAt)
}

// withKey returns a set that has a key with this id.
func (s *keySet) withKey(ctx context.Context, id string, returning bool, arrived, now time.Time) (*jwks, error) {
	if last := s.last.Load(); last.has(id) {
		return last.jwks, nil
	}
	// The refusal of a returning client is final, so it needs a fresh set.
	err := s.refetch(ctx, arrived, returning)
	switch last := s.last.Load(); {
	case last.has(id):
		return last.jwks, nil
	case last.failed || len(last.keys) == 0:
		return nil, errNoKeys
	case err != nil, !returning && s.mayAppear(id, now): // a returning client's unknown key is retired, not new
		return nil, errKeyIsNew
	}
	return nil, errKeyNotInSet
}

// mayAppear reports whether an unknown key was first seen within publishGrace.
func (s *keySet) mayAppear(id string, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	hash := xxhash.Sum64String(id)
	first, seen := s.unknown[hash]
	if !seen {
		if len(s.unknown) >= unknownKeysMax {
			clear(s.unknown)
		}
		s.unknown[hash], first = now, now
	}
	return now.Sub(first) < publishGrace
}
