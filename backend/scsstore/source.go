package scsstore

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/alexedwards/scs/v2"
)

const (
	progressInterval = 5 * time.Second
	// shownCharsMax is how much of a token an error may show: enough to find its login, and far too little to use it.
	shownCharsMax = 6
)

// Source is a site's former store.
type Source struct {
	// Manager has the former Store, Codec and HashTokenInStore. Its store must be able to list, as Iterate requires.
	Manager *scs.SessionManager
	// TimeLeft returns how long the former store will keep the login that it lists under a token, as PTTL does in Redis. It
	// returns 0 or less if the login is gone. scs cannot tell that, so without TimeLeft each login gets a whole idle timeout.
	// Deadlines are always kept.
	TimeLeft func(ctx context.Context, token string) (time.Duration, error)
	// Live says that the former store still serves. After such an import the site serves nothing from Baton, until an import
	// without Live has succeeded.
	Live bool
	// OnSkip gets an error for each login that cannot be copied, and whose user must log in again. Without it, an import fails
	// with the first such error, and the way back logs them.
	OnSkip func(error)
	// Progress gets the number of logins so far. By default, that is logged every five seconds.
	Progress func(count int)
}

func (from Source) list(ctx context.Context) (map[string][]byte, error) {
	if from.Manager == nil {
		return nil, errors.New("scsstore: set Manager to a scs.SessionManager that has your former store")
	}
	switch store := from.Manager.Store.(type) {
	case adapter:
		return nil, errors.New("scsstore: New has replaced the store of Manager: use a second scs.SessionManager for your former store")
	case scs.IterableCtxStore:
		return store.AllCtx(ctx)
	case scs.IterableStore:
		return store.All()
	}
	return nil, fmt.Errorf("scsstore: the former store, a %T, cannot list its logins", from.Manager.Store)
}

// remove and commit take a token as the store lists it. The manager's methods would hash it again.
func (from Source) remove(ctx context.Context, token string) error {
	if store, ok := from.Manager.Store.(scs.CtxStore); ok {
		return store.DeleteCtx(ctx, token)
	}
	return from.Manager.Store.Delete(token)
}

func (from Source) commit(ctx context.Context, token string, data []byte, expiry time.Time) error {
	if store, ok := from.Manager.Store.(scs.CtxStore); ok {
		return store.CommitCtx(ctx, token, data, expiry)
	}
	return from.Manager.Store.Commit(token, data, expiry)
}

// hashOf returns the SHA-256 of the token that the browser has, given the token in the former store.
func (from Source) hashOf(token string) (hash [sha256.Size]byte, _ error) {
	if !from.Manager.HashTokenInStore {
		return sha256.Sum256([]byte(token)), nil
	}
	decoded, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(decoded) != sha256.Size {
		return hash, errors.New("its token is no hash, although HashTokenInStore is set")
	}
	return [sha256.Size]byte(decoded), nil
}

// progress returns Progress, or its default.
func (from Source) progress() func(count int) {
	if from.Progress != nil {
		return from.Progress
	}
	last := time.Now()
	return func(count int) {
		if time.Since(last) >= progressInterval {
			last = time.Now()
			log.Printf("scsstore: %d logins so far", count)
		}
	}
}

// shorten returns the part of a token that an error may show.
func shorten(token string) string { return token[:min(len(token)/4, shownCharsMax)] }

// errSkipped names a login by the beginning of its token, and by its user, who may be unknown.
func errSkipped(short, user string, cause error) error {
	if user != "" {
		user = fmt.Sprintf(" of the user %.80q", user)
	}
	return fmt.Errorf("scsstore: cannot copy the login %q%s: %w", short+"…", user, cause)
}
