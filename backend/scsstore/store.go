// Package scsstore keeps the logins of github.com/alexedwards/scs in Baton.
//
// A request stores only the values that it has changed, so parallel requests keep each other's changes. A request that has
// loaded a login before a logout cannot bring that login back. See docs/guides/web-servers.md.
package scsstore

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton/backend"
)

// ErrEnded is the error of a request whose changes were not stored, because its login has ended, or has got another token or
// another user, since the request loaded it. The ErrorFunc of your scs.SessionManager gets it.
var ErrEnded = errors.New("scsstore: the login has ended or changed its user during the request, so the changes were not stored")

const (
	secretBytesMin = 16
	idBytes        = 16
)

// Config describes a Store. All fields but Prefix are required.
type Config struct {
	Client *backend.Client
	// Secret is a random text of at least 16 bytes, which only your web servers know. Changing it logs all users out.
	Secret string
	// User returns the name of the user who is logged in, given the values of a login, or "" for nobody.
	User func(values map[string]any) string
	// Prefix begins the ids of the sessions. It must not be that of a session type. The default is "login:".
	Prefix string
}

// Store keeps the logins of one scs.SessionManager. It is safe for concurrent use.
type Store struct {
	cfg     Config
	manager *scs.SessionManager
}

// New returns a Store, and makes it the store of manager. Use [Store.LoadAndSave] in place of the manager's own middleware.
// The manager's Iterate is not supported, because the store has only hashes of the tokens.
func New(manager *scs.SessionManager, cfg Config) (*Store, error) {
	switch {
	case cfg.Client == nil, cfg.User == nil:
		return nil, errors.New("scsstore: set Client and User")
	case len(cfg.Secret) < secretBytesMin:
		return nil, errors.New("scsstore: set Secret to at least 16 random bytes, such as from `openssl rand -hex 16`")
	}
	cfg.Prefix = cmp.Or(cfg.Prefix, "login:")
	s := &Store{cfg, manager}
	manager.Store = adapter{s}
	return s, nil
}

// idOf returns the id of a token's session. The id is a hash, because operators and logs see ids. The hash has a key, because
// a client that may open sessions could otherwise store a login for a cookie of its choice.
func (s *Store) idOf(token string) string {
	mac := hmac.New(sha256.New, []byte(s.cfg.Secret))
	mac.Write([]byte(token))
	return s.cfg.Prefix + hex.EncodeToString(mac.Sum(nil)[:idBytes])
}

// Login is one login of a user.
type Login struct {
	ID     string // for [Store.End]. It does not reveal the cookie
	Values map[string]any
	// IsCurrent is set for the login of the request whose context was passed to [Store.List].
	IsCurrent bool
}

// List returns the logins of a user. It does not prolong them.
func (s *Store) List(ctx context.Context, user string) (logins []Login, _ error) {
	ids, err := s.listIDs(ctx, user)
	for _, id := range ids {
		contents, err := s.cfg.Client.Session(id).Peek(ctx)
		if ignoreGone(err) != nil {
			return nil, err
		}
		if contents.User != user {
			continue
		}
		values, err := decodeFields(s.manager.Codec, contents.Keys)
		if err != nil {
			return nil, err
		}
		logins = append(logins, Login{id, values, id == s.currentID(ctx)})
	}
	return logins, err
}

// End ends the login with an ID from [Store.List]. It does nothing unless that is a login of the given user.
func (s *Store) End(ctx context.Context, user, id string) error {
	ids, err := s.listIDs(ctx, user)
	if !slices.Contains(ids, id) {
		return err
	}
	return ignoreGone(s.cfg.Client.Session(id).Destroy(ctx))
}

// EndAll ends all logins of a user.
func (s *Store) EndAll(ctx context.Context, user string) error { return s.endAllBut(ctx, user, "") }

// EndOthers ends all logins of a user but that of the request whose context is ctx.
func (s *Store) EndOthers(ctx context.Context, user string) error {
	return s.endAllBut(ctx, user, s.currentID(ctx))
}

// endRoundsMax bounds how often endAllBut lists the logins. It repeats that because a login may get a new id meanwhile.
const endRoundsMax = 20

func (s *Store) endAllBut(ctx context.Context, user, kept string) error {
	for range endRoundsMax {
		ids, err := s.listIDs(ctx, user)
		if ids = slices.DeleteFunc(ids, func(id string) bool { return id == kept }); len(ids) == 0 {
			return err
		}
		for _, id := range ids {
			if err := ignoreGone(s.cfg.Client.Session(id).Destroy(ctx)); err != nil {
				return err
			}
		}
	}
	return errors.New("scsstore: the user keeps logging in: lock the account, and try again")
}

func (s *Store) listIDs(ctx context.Context, user string) (ids []string, _ error) {
	for o := (backend.ListOptions{Prefix: s.cfg.Prefix}); ; {
		page, err := s.cfg.Client.ListByIdentity(ctx, user, o)
		if err != nil {
			return nil, err
		}
		for _, session := range page.Sessions {
			if len(session.ID) == len(s.cfg.Prefix)+2*idBytes { // otherwise it is of a site with a longer prefix
				ids = append(ids, session.ID)
			}
		}
		if o.After = page.Next; o.After == "" {
			return ids, nil
		}
	}
}

func ignoreGone(err error) error {
	if backend.IsGone(err) {
		return nil
	}
	return err
}
