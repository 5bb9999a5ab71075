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
//
//   - An id that a request gives up ends with that request at the latest, unless the cluster fails to store the new id.
//   - A request that finds that its user's login has ended can never store a user.
//   - A new id gets other requests' changes only if it keeps the user who is logged in.

// errNoCookie means that a login has ended, but that its request has lost nothing.
var errNoCookie = errors.New("scsstore: the login has ended during the request")

// sealTime is how long a sealed session lasts if its renewal does not finish.
const sealTime = time.Minute

// longAgo is a deadline that ends a session at once. Unlike a deletion, such an update can have a condition.
var longAgo = time.Unix(0, 0)

// login is what one request knows of its login.
type login struct {
	client *backend.Client
	id     string           // of the session that the request has loaded or stored, or empty
	known  backend.Contents // as the request has loaded or stored it
	// isOutlived is set if another request has ended the user's login, or has changed its user.
	isOutlived bool
}

// save stores the request's changes under an id, which may be new. It fails with ErrEnded or errNoCookie if the login has ended.
func (l *login) save(ctx context.Context, id string, next backend.Contents) (err error) {
	switch {
	case l.isOutlived && next.User != "":
		return ErrEnded
	case l.id == "":
		err = l.create(ctx, id, next)
	case l.id == id:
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
	case err != nil && l.isLogout(next):
		l.isOutlived = true
		return cmp.Or(l.endUnlessUserIs(ctx, ""), errNoCookie)
	case !isOutdated(err):
		return err
	case hasChanges:
		return ErrEnded
	}
	return errNoCookie
}

// endUnlessUserIs follows an update that has failed, because the user has changed or the cluster is full.
func (l *login) endUnlessUserIs(ctx context.Context, user string) error {
	current, err := l.client.Session(l.id).Peek(context.WithoutCancel(ctx))
	if err != nil || current.User == user {
		return ignoreGone(err)
	}
	return l.end(ctx, l.id)
}

// logOut ends the login, and finds out whether another request has done so first.
func (l *login) logOut(ctx context.Context) error {
	if l.client.Session(l.id).Update(ctx, backend.Update{IfUser: &l.known.User, Deadline: &longAgo}) == nil {
		return nil
	}
	l.isOutlived = true
	return l.end(ctx, l.id)
}

// renew moves the login to a new id. It creates the new session before it ends the old one, so a list of the user's logins
// always has one of them. Nobody learns the new id unless this request is the one that ends the old session.
func (l *login) renew(ctx context.Context, id string, next backend.Contents) error {
	ctx = context.WithoutCancel(ctx)
	if l.isLogout(next) {
		if err := l.logOut(ctx); err != nil {
			return err
		}
		return l.create(ctx, id, next)
	}
	if err := l.move(ctx, id, next); !isOutdated(err) {
		return err
	}
	// A sealed session is left to its renewal. A guest goes on, because she may have sent her password twice.
	if err := l.endUnlessUserIs(ctx, l.id); err != nil || l.known.User == "" {
		return err
	}
	return cmp.Or(l.end(ctx, id), ErrEnded)
}

// move creates the new session, and ends the old one. If other requests have changed the old session, it seals that session,
// and copies their changes. A sealed session has its own id for its user, so no request can load or change it.
func (l *login) move(ctx context.Context, id string, next backend.Contents) error {
	if err := l.create(ctx, id, next); err != nil {
		return err
	}
	old, changes := l.client.Session(l.id), l.changesTo(next)
	if changes.Clear || next.User == "" {
		return old.Update(ctx, backend.Update{IfUser: &l.known.User, Deadline: &longAgo})
	}
	if err := old.Update(ctx, backend.Update{IfVersion: &l.known.Version, Deadline: &longAgo}); !isOutdated(err) {
		return err
	}
	if err := old.Update(ctx, backend.Update{IfUser: &l.known.User, User: &l.id, TTL: sealTime}); err != nil {
		return err
	}
	sealed, err := old.Peek(ctx)
	if err != nil {
		return err
	}
	merged := backend.Update{Clear: true, Set: applyChanges(sealed.Keys, changes)}
	if err := l.client.Session(id).Update(ctx, merged); err != nil {
		return err
	}
	return old.Update(ctx, backend.Update{Deadline: &longAgo})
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
