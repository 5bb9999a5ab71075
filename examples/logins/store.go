package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/backend"
)

// Each login is a session with one key. Its value is the time of expiry in Unix milliseconds, followed by the data of
// scs. After a logout the value is empty.
const (
	loginKey    = "login"
	expiryBytes = 8
)

// Store is an scs.CtxStore that keeps logins in Baton.
type Store struct {
	Client *backend.Client
	// TTL is how long Baton keeps a login after its last use. It must be at least the lifetime of your logins.
	TTL time.Duration
	// Secret is a random text that only your web servers know. Changing it logs all users out.
	Secret string
}

// session returns the session of a cookie's token. The id is a hash, because operators and logs see ids. The hash
// has a key, because a client that may open sessions could otherwise store a login for a cookie of its choice.
func (s Store) session(token string) backend.Session {
	mac := hmac.New(sha256.New, []byte(s.Secret))
	mac.Write([]byte(token))
	return s.Client.Session(fmt.Sprintf("login:%x", mac.Sum(nil)))
}

// FindCtx returns the data of a login, unless it has ended.
func (s Store) FindCtx(ctx context.Context, token string) (data []byte, found bool, err error) {
	value, _, err := s.session(token).Get(ctx, loginKey)
	if err != nil && !backend.IsGone(err) {
		return nil, false, err
	}
	if len(value) < expiryBytes || int64(binary.BigEndian.Uint64(value)) <= time.Now().UnixMilli() {
		return nil, false, nil
	}
	return value[expiryBytes:], true, nil
}

// CommitCtx stores a login, unless its user has logged out. So a slow request cannot undo a logout.
func (s Store) CommitCtx(ctx context.Context, token string, data []byte, expiry time.Time) error {
	session := s.session(token)
	old, found, err := session.Get(ctx, loginKey)
	if backend.IsGone(err) {
		err = session.Open(ctx, backend.OpenOptions{TTL: s.TTL})
	}
	if err != nil || found && len(old) == 0 {
		return err
	}
	// If the value has changed since the Get, a concurrent commit or logout has won, and counts as the later one.
	value := binary.BigEndian.AppendUint64(nil, uint64(expiry.UnixMilli()))
	_, err = session.CompareAndSet(ctx, loginKey, old, append(value, data...))
	return err
}

// DeleteCtx ends a login. Its empty session stays until the TTL ends.
func (s Store) DeleteCtx(ctx context.Context, token string) error {
	if err := s.session(token).Put(ctx, loginKey, nil); !backend.IsGone(err) {
		return err
	}
	return nil
}

// scs requires these methods too, but calls only those above.

func (s Store) Find(token string) ([]byte, bool, error) {
	return s.FindCtx(context.Background(), token)
}

func (s Store) Commit(token string, data []byte, expiry time.Time) error {
	return s.CommitCtx(context.Background(), token, data, expiry)
}

func (s Store) Delete(token string) error { return s.DeleteCtx(context.Background(), token) }
