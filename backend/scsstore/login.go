package scsstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/backend"
)

// The stores for express-session and Django follow the same rules as this file. test/logins checks all three.

// errNoCookie means that a login has ended, but that its request has lost nothing.
var errNoCookie = errors.New("scsstore: the login has ended during the request")

// renewalsMax bounds how often a login is copied to its new id, while other requests go on changing it.
const renewalsMax = 8

// login is what one request knows of its login.
type login struct {
	client *backend.Client
	id     string           // of the session that the request has loaded or stored, or empty
	known  backend.Contents // as the request has loaded or stored it
}

// save stores the request's changes under an id, which may be new. It fails with ErrEnded or errNoCookie if the login has ended.
func (l *login) save(ctx context.Context, id string, next backend.Contents) (err error) {
	switch l.id {
	case "":
		err = l.create(ctx, id, next)
	case id:
		err = l.change(ctx, next)
	default:
		err = l.renew(ctx, id, next)
	}
	if err == nil {
		l.id, l.known = id, next
	}
	return err
}

func (l *login) create(ctx context.Context, id string, c backend.Contents) error {
	return l.client.Session(id).
		Update(ctx, backend.Update{Open: true, Clear: true, Set: c.Keys, User: &c.User, TTL: c.TTL, Deadline: &c.Deadline})
}

// end deletes the login, also if the browser does not wait for that.
func (l *login) end(ctx context.Context, id string) error {
	return ignoreGone(l.client.Session(id).Destroy(context.WithoutCancel(ctx)))
}

// changesTo returns the update that turns the known contents into next. A new user replaces all fields.
func (l *login) changesTo(next backend.Contents) backend.Update {
	u := backend.Update{IfUser: &l.known.User, Set: maps.Clone(next.Keys)}
	if next.TTL != l.known.TTL {
		u.TTL = next.TTL
	}
	if !next.Deadline.Equal(l.known.Deadline) {
		u.Deadline = &next.Deadline
	}
	if next.User != l.known.User {
		u.User = &next.User
		u.Clear = true
		return u
	}
	for key, former := range l.known.Keys {
		if value, ok := next.Keys[key]; !ok {
			u.Delete = append(u.Delete, key)
		} else if bytes.Equal(value, former) {
			delete(u.Set, key)
		}
	}
	return u
}

func (l *login) isLogout(next backend.Contents) bool { return l.known.User != "" && next.User == "" }

func (l *login) change(ctx context.Context, next backend.Contents) (err error) {
	u := l.changesTo(next)
	hasChanges := u.Clear || len(u.Set)+len(u.Delete) > 0 || u.Deadline != nil
	if hasChanges || u.TTL != 0 {
		err = l.client.Session(l.id).Update(context.WithoutCancel(ctx), u)
	} else { // the cookie is about to be sent again
		_, _, err = l.client.Session(l.id).Get(ctx, fieldPrefix)
	}
	switch {
	case err != nil && !isOutdated(err) && l.isLogout(next): // a full cluster stores no fields, but still deletes
		return cmp.Or(l.end(ctx, l.id), errNoCookie)
	case !isOutdated(err):
		return err
	case hasChanges && !l.isLogout(next):
		return ErrEnded
	}
	return errNoCookie
}

// renew moves the login to a new id. It creates the new session before it ends the old one, so a list of the user's logins
// always has one of them. Nobody learns the new id unless this request is the one that ends the old session.
func (l *login) renew(ctx context.Context, id string, next backend.Contents) error {
	if l.isLogout(next) {
		if err := l.end(ctx, l.id); err != nil {
			return err
		}
		return l.create(ctx, id, next)
	}
	ctx = context.WithoutCancel(ctx)
	old, changes, version := l.client.Session(l.id), l.changesTo(next), l.known.Version
	for range renewalsMax {
		if err := l.create(ctx, id, next); err != nil {
			return err
		}
		if err := old.Update(ctx, backend.Update{IfVersion: &version, Deadline: new(time.Unix(0, 0))}); !isOutdated(err) {
			return err
		}
		current, err := old.Peek(ctx)
		hasEnded := err != nil || current.User != l.known.User
		switch {
		case ignoreGone(err) != nil:
			return err
		case hasEnded && l.known.User == "": // no login returns: the user may have sent her password twice
			return nil
		case hasEnded:
			return cmp.Or(l.end(ctx, id), ErrEnded)
		case !changes.Clear:
			next.Keys = applyChanges(current.Keys, changes)
		}
		version = current.Version
	}
	return cmp.Or(l.end(ctx, id), errors.New("scsstore: the token was not renewed, because other requests keep changing the login"))
}

func applyChanges(keys map[string][]byte, u backend.Update) map[string][]byte {
	for _, key := range u.Delete {
		delete(keys, key)
	}
	maps.Copy(keys, u.Set)
	return keys
}

// isOutdated reports whether a request has failed because its session is gone, or is not as the request requires.
func isOutdated(err error) bool {
	return backend.IsGone(err) || baton.CodeOf(err) == baton.CodeConditionFailed
}
