package auth

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/MicahParks/keyfunc/v3"
	"github.com/cespare/xxhash/v2"
	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env/livefile"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
)

const (
	// refetchInterval is the minimum time between fetches for tokens with unknown
	// keys. fetchTimeout bounds one fetch.
	refetchInterval = 2 * time.Second
	fetchTimeout    = 3 * time.Second
	// publishGrace is how long an issuer may sign with a key before its key set has that key.
	publishGrace = time.Minute
	// unknownKeysMax bounds the unknown key ids that are remembered.
	unknownKeysMax = 4096
)

// keySet is a JSON Web Key Set (RFC 7517) at a URL. A token that names an unknown key gets a
// retryable error while the set cannot be fetched, and while the key may be about to appear.
type keySet struct {
	remote keyfunc.Keyfunc
	failed atomic.Bool // the last fetch failed

	// fetching is a lock with a cancellable wait, held while a request may fetch
	// the set.
	fetching  chan struct{}
	refetches *rate.Limiter

	mu      sync.Mutex
	unknown map[uint64]time.Time // when a key id was first seen, by its hash
}

func openKeySet(ctx context.Context, url string, log *slog.Logger) (*keySet, error) {
	s := &keySet{fetching: make(chan struct{}, 1), refetches: rate.NewLimiter(rate.Every(refetchInterval), 1), unknown: map[uint64]time.Time{}}
	var err error
	s.remote, err = keyfunc.NewDefaultOverrideCtx(ctx, []string{url}, keyfunc.Override{
		RefreshUnknownKID: rate.NewLimiter(rate.Inf, 0), RateLimitWaitMax: fetchTimeout, HTTPTimeout: fetchTimeout,
		RefreshErrorHandlerFunc: func(url string) func(context.Context, error) {
			return func(_ context.Context, err error) {
				s.failed.Store(true)
				log.Error("the key set cannot be fetched", "url", url, "err", err)
			}
		},
	})
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the key set at %s cannot be used: %w", url, err)
	}
	livefile.Register(s, url, (*keySet).reload)
	return s, nil
}

// reload fetches the set now.
func (s *keySet) reload() error {
	s.fetching <- struct{}{}
	defer func() { <-s.fetching }()
	s.failed.Store(false)
	_, _ = s.remote.Storage().KeyRead(context.Background(), rand.Text()) // reading a missing key makes the storage fetch the set
	if s.failed.Load() {
		return errors.New("the key set cannot be fetched")
	}
	return nil
}

// keyfunc returns the function that finds the key for the token of a request.
func (s *keySet) keyfunc(ctx context.Context, r server.AuthRequest) jwt.Keyfunc {
	return func(t *jwt.Token) (any, error) {
		id, named := t.Header["kid"].(string)
		known, empty := s.has(ctx, id)
		if known || !named && !empty {
			return s.remote.KeyfuncCtx(ctx)(t)
		}
		current := s.refetch(ctx, id)
		if known, empty = s.has(ctx, id); known || !named && !empty {
			return s.remote.KeyfuncCtx(ctx)(t)
		}
		switch {
		case s.failed.Load() || empty:
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the token verification keys cannot be fetched: retry")
		case !current, r.Previous == nil && s.mayAppear(id, requestClock(r)()): // a returning client's unknown key is retired, not new
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the issuer's key set does not have the token's key yet: retry")
		}
		return nil, errors.New("its key is not in the issuer's key set")
	}
}

// has reports whether the set has a key, and whether it has none at all, without fetching it.
func (s *keySet) has(ctx context.Context, id string) (known, empty bool) {
	all, _ := s.remote.Storage().KeyReadAll(ctx)
	for _, key := range all {
		if id != "" && key.Marshal().KID == id {
			return true, false
		}
	}
	return false, len(all) == 0
}

// refetch fetches the set, unless that was done within refetchInterval.
// Concurrent requests share the first request's fetch. It reports false if ctx
// ended first.
func (s *keySet) refetch(ctx context.Context, id string) bool {
	select {
	case s.fetching <- struct{}{}:
		defer func() { <-s.fetching }()
	case <-ctx.Done():
		return false
	}
	if known, _ := s.has(ctx, id); !known && s.refetches.Allow() {
		s.failed.Store(false)
		// Reading a missing key makes the storage fetch the set. The fetch serves
		// all clients, so this request's cancellation must not end it.
		_, _ = s.remote.Storage().KeyRead(context.WithoutCancel(ctx), id)
	}
	return true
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
