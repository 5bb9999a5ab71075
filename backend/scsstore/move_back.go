package scsstore

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/backend"
)

// matchedAtOnce is the number of logins in one call of Match.
const matchedAtOnce = 256

var (
	errUnknownScope = errors.New("scsstore: does another site, or any other data, share the former store's prefix or table? " +
		"If not, set Exclusive. Otherwise set Owns, or else that data would be overwritten or deleted")
	errUnknownHistory = errors.New("scsstore: has only Baton served your real users since the import? If so, set BatonIsCurrent. " +
		"Otherwise, as after a rehearsal, moving back would overwrite newer data: see docs/guides/move-logins.md#start-over")
	errNoneLivesOn = errors.New("scsstore: no login of the former store lives on in Baton: check the site, the cluster, " +
		"and the store's address and prefix. If they are right, see docs/guides/move-logins.md#start-over")
)

// Scope says which entries of a former store are your site's. To change that store, set Exclusive or Owns.
type Scope struct {
	// Exclusive states that nothing else uses the store's prefix or table.
	Exclusive bool
	// Owns gets a token as the former store lists it, and its values. It reports whether the login is this site's. The other
	// logins are left alone.
	Owns func(token string, values map[string]any) bool
	// SkipUnreadable accepts entries that cannot be decoded, which otherwise fail the call. Set it only if your site cannot decode
	// them either. They are left alone if Owns is set, and deleted if it is not.
	SkipUnreadable bool
}

func (s Scope) check() error {
	if !s.Exclusive && s.Owns == nil {
		return errUnknownScope
	}
	return nil
}

// list returns the entries of a former store that are in the scope.
func (s Scope) list(ctx context.Context, former Source) (map[string][]byte, error) {
	all, err := former.list(ctx)
	if err != nil {
		return nil, err
	}
	for token, data := range all {
		_, values, err := former.Manager.Codec.Decode(data)
		if err != nil && !s.SkipUnreadable {
			return nil, fmt.Errorf("scsstore: cannot decode the entry %q of the former store: %w. Use your site's Codec, and register "+
				"its types. If your site cannot decode that entry either, set SkipUnreadable", shorten(token)+"…", err)
		}
		if s.Owns != nil && (err != nil || !s.Owns(token, values)) {
			delete(all, token)
		}
	}
	return all, nil
}

// MoveBackOptions configures [Store.MoveBack].
type MoveBackOptions struct {
	// Apply changes the former store, and needs BatonIsCurrent and a Scope. Without it, MoveBack only counts.
	Apply bool
	// BatonIsCurrent states that only Baton has served your real users since the import, which Baton cannot tell from a rehearsal.
	BatonIsCurrent bool
	Scope
}

func (o MoveBackOptions) check() error {
	switch {
	case !o.Apply:
		return nil
	case !o.BatonIsCurrent:
		return errUnknownHistory
	}
	return o.Scope.check()
}

// MoveBackReport says what [Store.MoveBack] does.
type MoveBackReport struct {
	// Cluster, Site and Imported, which is the time of the site's last import, show whether this is the right site.
	Cluster, Site string
	Imported      time.Time
	// Kept and Deleted count the logins of the former store. Lost counts the users' logins that only Baton has.
	Kept, Deleted, Lost int
}

// MoveBack brings a former store up to date, so that your site can go back to it without undoing a logout. Stop the site first.
// A login that lives on with its imported token and user gets its present values and expiry. All others are deleted. Baton then
// serves nothing for the site until the next import. After an error, repeat the call.
//
// It refuses a site that has not served since its import, and a former store of which no login lives on.
func (s *Store) MoveBack(ctx context.Context, to Source, o MoveBackOptions) (MoveBackReport, error) {
	if err := o.check(); err != nil {
		return MoveBackReport{}, err
	}
	count := &walk{store: s, former: to, scope: o.Scope}
	if err := count.run(ctx); err != nil {
		return MoveBackReport{}, err
	}
	if count.report.Kept == 0 {
		return MoveBackReport{}, errNoneLivesOn
	}
	if !o.Apply {
		return count.report, nil
	}
	apply := &walk{store: s, former: to, scope: o.Scope, deleted: map[string]bool{}, updates: true}
	if err := apply.run(ctx); err != nil {
		return MoveBackReport{}, err
	}
	// This finds a store that ignores errors, and the logouts at a web server that has not stopped in time.
	verify := &walk{store: s, former: to, scope: o.Scope, deleted: apply.deleted}
	if err := verify.run(ctx); err != nil {
		return MoveBackReport{}, err
	}
	return apply.report, s.logins.Leave(ctx)
}

// ClearFormer deletes your site's logins from a former store, and returns their number. Use it before your site goes back to that
// store without [Store.MoveBack]. It needs no cluster, so the logins in Baton stay: end them with `baton logins reset`.
// It fails if it finds no login.
func ClearFormer(ctx context.Context, former Source, scope Scope) (int, error) {
	if err := scope.check(); err != nil {
		return 0, err
	}
	all, err := scope.list(ctx, former)
	if err != nil {
		return 0, err
	}
	if len(all) == 0 {
		return 0, errors.New("scsstore: the former store has no login of your site: check its address and prefix, Owns, and the " +
			"registered types. If they are right, nothing is left to clear")
	}
	for token := range all {
		if err := former.remove(ctx, token); err != nil {
			return 0, err
		}
	}
	return len(all), nil
}

// walk compares all logins of a former store with those in Baton.
type walk struct {
	store   *Store
	former  Source
	scope   Scope
	deleted map[string]bool // by this walk and earlier ones; nil if the walk only counts
	updates bool

	report           MoveBackReport
	users, keptUsers int
}

func (w *walk) run(ctx context.Context) error {
	all, err := w.scope.list(ctx, w.former)
	if err != nil {
		return err
	}
	progress := w.former.progress()
	for tokens := range slices.Chunk(slices.Collect(maps.Keys(all)), matchedAtOnce) {
		hashes := make([][32]byte, len(tokens))
		for i, token := range tokens {
			hashes[i], _ = w.former.hashOf(token) // no login has the hash of zeros
		}
		m, err := w.store.logins.Match(ctx, hashes)
		if err != nil {
			return err
		}
		answered := time.Now()
		w.report.Cluster, w.report.Site, w.report.Imported, w.users = m.Cluster, w.store.cfg.Site, m.Imported, m.Users
		for i, token := range tokens {
			if err := w.visit(ctx, token, all[token], m.Logins[i], answered); err != nil {
				return err
			}
		}
		progress(w.report.Kept + w.report.Deleted)
	}
	w.report.Lost = max(w.users-w.keptUsers, 0)
	return nil
}

func (w *walk) visit(ctx context.Context, token string, formerData []byte, l *backend.MatchedLogin, answered time.Time) error {
	data, err := w.convert(formerData, l)
	if err != nil && w.updates {
		onSkip := w.former.OnSkip
		if onSkip == nil {
			onSkip = func(err error) { log.Print(err) }
		}
		onSkip(errSkipped(shorten(token), l.User, err))
	}
	if data == nil || err != nil {
		return w.remove(ctx, token)
	}
	w.report.Kept++
	if l.User != "" {
		w.keptUsers++
	}
	if !w.updates {
		return nil
	}
	return w.former.commit(ctx, token, data, answered.Add(l.Left))
}

// convert returns a login in the former store's encoding, or nil if that store must not keep it. It never gives a stored token
// another user, because the former store may have had a logout since the import.
func (w *walk) convert(formerData []byte, l *backend.MatchedLogin) ([]byte, error) {
	if l == nil {
		return nil, nil
	}
	codec := w.former.Manager.Codec
	deadline, values, err := codec.Decode(formerData)
	if err == nil {
		values, err = w.store.recode(codec, deadline, values)
	}
	if err != nil || w.store.cfg.User(values) != l.User {
		return nil, err
	}
	c, err := w.store.decode(&backend.Login{Value: l.Value, Fields: l.Fields})
	if err != nil {
		return nil, err
	}
	return codec.Encode(c.deadline, c.all())
}

func (w *walk) remove(ctx context.Context, token string) error {
	w.report.Deleted++
	switch {
	case w.deleted == nil:
		return nil
	case w.deleted[token]:
		return errors.New("scsstore: the former store still has a login that was deleted: stop all web servers, and repeat the call")
	}
	w.deleted[token] = true
	return w.former.remove(ctx, token)
}
