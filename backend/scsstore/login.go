package scsstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"time"

	"github.com/baton-cluster/baton/backend"
)

// retiredTime is how long a retired login waits for the save that gives it a new token.
const retiredTime = time.Minute

// login is what one request knows of its login. Its writes go on if the browser disconnects.
type login struct {
	store *Store
	// cookie, id and user are as the request has loaded or last stored them. cookie is empty if there is no stored login.
	cookie, id, user string
	// loaded is the login as it was loaded, and saved is what the request has stored since or has decoded of it, or nil.
	loaded backend.Login
	saved  *contents
	// shallow is nil, or a copy of the loaded values that shares their slices, maps and pointers with the application.
	shallow map[string]any
	// isValid is set if the cluster has accepted the cookie when it was last sent.
	isValid bool
	// isOutlived is set if another request has logged the user out first. This request can then store no user.
	isOutlived bool
}

// known returns what the request has loaded or last stored. Most requests never need it decoded.
func (l *login) known() (contents, error) {
	if l.saved != nil {
		return *l.saved, nil
	}
	return l.store.decode(&l.loaded)
}

// save stores the data that scs has encoded, under newToken if that is set. Without changes it only prolongs the login, unless
// the application has asked for the save.
func (l *login) save(ctx context.Context, data []byte, newToken string, isExplicit bool) error {
	mayOmit := newToken == "" && !isExplicit
	if mayOmit && l.saved == nil && len(l.loaded.Fields) == 0 && bytes.Equal(data, l.loaded.Value) {
		return l.prolong(ctx)
	}
	var before contents // if it stays empty, all is stored
	after, user, err := l.store.split(data)
	if err == nil && (l.saved != nil || len(after.fields) > 0 || !surelyDiffer(l.shallow, after.values)) {
		before, err = l.known()
	}
	if err != nil {
		return err
	}
	hasChanges := newToken != "" || !after.deadline.Equal(before.deadline) || !isSame(after.all(), before.all())
	switch {
	case l.isOutlived && user != "":
		return ErrEnded
	case mayOmit && !hasChanges:
		return l.prolong(ctx)
	}
	save := backend.Save{Cookie: l.cookie, LoadedUser: l.user, NewCookie: l.newCookie(newToken), User: user}
	if err := l.store.encodeChange(&save, before, after, isExplicit); err != nil {
		return err
	}
	id, outcome, err := l.store.logins.Save(context.WithoutCancel(ctx), save)
	isLogout := l.user != "" && user == ""
	switch {
	case err != nil:
		return err
	case outcome == backend.Done:
		l.cookie = cmp.Or(save.NewCookie, l.cookie)
		l.id, l.user, l.saved = id, user, &after
		if save.Value != nil {
			l.loaded.TTL = save.TTL
		}
	case outcome == backend.Ended && isLogout:
		*l = login{store: l.store, saved: &after, isOutlived: true}
	case hasChanges:
		err = ErrEnded
	}
	l.isValid = outcome == backend.Done
	return err
}

// newCookie returns the new cookie of a save, or "" if the cookie stays. newToken is the one that scs has made, or "".
func (l *login) newCookie(newToken string) string {
	switch {
	case newToken != "" && l.user != "":
		return backend.RotatedCookie(l.id)
	case newToken == "" && l.cookie == "": // scs still has the token of a login that has ended
		return rand.Text()
	}
	return newToken
}

// prolong restarts the idle timeout, and finds out whether the response may repeat the cookie.
func (l *login) prolong(ctx context.Context) (err error) {
	if l.cookie != "" {
		l.isValid, err = l.store.logins.ProlongWithTTL(ctx, l.cookie, l.loaded.TTL, max(l.store.manager.IdleTimeout, 0))
	}
	return err
}

// end is a logout.
func (l *login) end(ctx context.Context) error {
	if l.cookie == "" {
		return nil
	}
	outcome, err := l.store.logins.End(context.WithoutCancel(ctx), l.cookie, l.user)
	switch {
	case err != nil:
		return err
	case outcome == backend.Refused:
		return ErrEnded
	}
	wasSecond := l.user != "" && outcome == backend.Ended
	*l = login{store: l.store, isOutlived: l.isOutlived || wasSecond}
	return nil
}

// retire ends the cookie at once, where no response follows that could tell a logout from a new token. A user's login stays for
// a short time under a cookie that nobody knows. If it ended, the request could create another after an EndAll has passed.
func (l *login) retire(ctx context.Context) error {
	known, err := l.known()
	if l.user == "" || err != nil {
		return l.end(ctx)
	}
	known.deadline, known.encoded = time.Now().Add(retiredTime), nil
	save := backend.Save{Cookie: l.cookie, LoadedUser: l.user, NewCookie: backend.RotatedCookie(l.id), User: l.user}
	if err := l.store.encodeChange(&save, known, known, true); err != nil {
		return err
	}
	if _, outcome, _ := l.store.logins.Save(context.WithoutCancel(ctx), save); outcome != backend.Done {
		return l.end(ctx) // it reports why, and works in a full cluster too
	}
	l.cookie, l.saved = save.NewCookie, &known
	return nil
}
