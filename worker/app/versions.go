package app

import (
	"context"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/task"
)

// An app declares a state version for each session type: the version of the data format that its handlers read and
// write. Each session stores its version too. A session is served by the connected apps with the lowest version that is
// not below the session's version. If the apps' version is higher, the session's next request first makes the worker
// run an upgrade, which commits the changes of the app's migration hook together with the new version. So an older app
// never gets a newer session, and a newer app gets an older session only to migrate it.

const (
	// VersionKey is the key under which a session stores the version of its app's data format, as a decimal number. A
	// session without the key has version 0.
	VersionKey = wire.ReservedPrefix + "app-version"
	// MigrateMethod is an internal method that changes nothing itself. Calling it makes the session's owner migrate the
	// session's state to the version of the apps, if necessary. Tasks and authorizations use it, because they run
	// outside the session's actor.
	MigrateMethod = wire.ReservedPrefix + "migrate"
)

func parseVersion(text []byte) uint32 {
	if len(text) == 0 {
		return 0
	}
	version, _ := strconv.ParseUint(string(text), 10, 32)
	return uint32(version)
}

func versionOf(v *handler.View) uint32 {
	text, _ := v.Get(VersionKey)
	return parseVersion(text)
}

// versionInReplica returns a session's state version according to the local replica, or 0 if the replica lacks the
// session. The replica may lag, so a handler is run only after the version has been read again from the handler's own
// view.
func (p *Pool) versionInReplica(session string) (version uint32) {
	p.cfg.View(func(st *state.Reader) {
		view := st.View()
		defer view.Close()
		if s := view.Session(session); s != nil {
			text, _ := s.Get(VersionKey)
			version = parseVersion(text)
		}
	})
	return version
}

// servingVersion returns the state version that an app must have to serve a session whose own version is stored. Apps
// with a lower version than the session never qualify. If an app hosts the session's room, the result is that app's
// version, because the host must be able to save its memory. Otherwise it is the lowest version among the apps that
// qualify and are not leaving. If no app qualifies, the result is the session's own version.
func (p *Pool) servingVersion(session string, stored uint32) uint32 {
	typ, _ := typeOf(session)
	lowest, found := stored, false
	for _, c := range p.connections() {
		switch t := c.typeServing(typ, session); {
		case t == nil || t.StateVersion < stored || c.ctx.Err() != nil:
		case t.Room && c.hosts(session):
			return t.StateVersion
		case !c.leaving.Load() && (!found || t.StateVersion < lowest):
			lowest, found = t.StateVersion, true
		}
	}
	return lowest
}

// hooksVersion reports whether the connected apps of the session's type differ in their state version. If they differ,
// it also returns the version of the apps that serve this session; only the hooks of those apps apply.
func (p *Pool) hooksVersion(session string) (version uint32, differ bool) {
	typ, _ := typeOf(session)
	var first *sessionType
	for _, c := range p.connections() {
		switch t := c.typeServing(typ, session); {
		case t == nil:
		case first == nil:
			first = t
		case t.StateVersion != first.StateVersion:
			return p.servingVersion(session, p.versionInReplica(session)), true
		}
	}
	return 0, false
}

// otherVersionError returns the NO_APP error for a request whose handler exists only in apps with the wrong state
// version. The parameter serving is the version that an app needs for the session, and other is the version of the apps
// that have the handler.
func otherVersionError(session, name string, serving, other uint32) error {
	if other > serving {
		return wire.Errorf(
			wire.Code_NO_APP,
			"only apps with the state version %d have %q, and they get the session %q when the apps with version %d have left",
			other,
			name,
			session,
			serving,
		)
	}
	return wire.Errorf(
		wire.Code_NO_APP,
		"the session %q has the state version %d, and the connected apps only %d: start an app with version %[2]d or a higher one",
		session,
		serving,
		other,
	)
}

// NewerSessions returns the ids of some sessions that cannot be served because their state version is higher than that
// of all connected apps of their type, as after the rollback of a deploy. It knows only sessions that have had requests
// recently.
func (p *Pool) NewerSessions() (ids []string) {
	return p.tooNew.Select(func(session string) bool { return p.hasOnlyOlderApps(session, p.versionInReplica(session)) })
}

func (p *Pool) hasOnlyOlderApps(session string, stored uint32) (found bool) {
	typ, _ := typeOf(session)
	for _, c := range p.connections() {
		switch t := c.typeServing(typ, session); {
		case t == nil:
		case t.StateVersion >= stored:
			return false
		default:
			found = true
		}
	}
	return found
}

// hasAppData reports whether an app has stored anything in a session.
func hasAppData(v *handler.View) bool {
	for range v.Scan(wire.AppPrefix, "") {
		return true
	}
	return len(v.Collections()) > 0
}

// needsMigration reports whether the session must be created or migrated before the request runs. It must be migrated if
// its state version, stored, is below the app's version, ofApp. A read of a session without data needs no migration. A
// write to such a session does, so that the session records the version before it gets data.
func (r *run) needsMigration(stored, ofApp uint32) bool {
	if r.req.Kind == kindMigrate || r.req.Kind == kindCreate {
		return false
	}
	if r.view.IsNew() {
		return true
	}
	isWrite := r.tx != nil
	return stored < ofApp && (isWrite || hasAppData(r.view))
}

// migrate brings a session to the state version of the apps that serve it. It runs the app's migration hook if the
// session has data, and stores the new version in the same transaction. It does nothing if the newer apps have left in
// the meantime.
func (p *Pool) migrate(tx *handler.Tx) error {
	from := versionOf(tx.View())
	to := p.servingVersion(tx.Session(), from)
	tx.SetCause(tx.Fence().Client+" by an app", uint64(to))
	v := tx.View()
	r := &run{
		pool: p,
		tx:   tx,
		view: v,
		req:  &request{Kind: kindMigrate, Name: kindMigrate, Input: strconv.AppendUint(nil, uint64(from), 10)},
	}
	if to > from && hasAppData(v) {
		if _, err := r.execute(); err != nil {
			return err
		}
		to = r.req.StateVersion // the version of the app that has run the migration
	}
	if to == from {
		return nil
	}
	return putVersion(tx, to)
}

func putVersion(tx *handler.Tx, version uint32) error {
	return tx.Put(VersionKey, strconv.AppendUint(nil, uint64(version), 10))
}

// serveMigrateMethod handles a call of MigrateMethod. If the apps have a higher state version than the session, it
// returns handler.ErrNeedsUpgrade, which makes the worker migrate the session and run the call again.
func (p *Pool) serveMigrateMethod(v *handler.View) error {
	if stored := versionOf(v); p.servingVersion(v.Session(), stored) > stored {
		return handler.ErrNeedsUpgrade
	}
	return nil
}

// awaitMigration asks the session's owner to migrate the session's state to the version of the apps. It returns when
// the owner has done so, or has found that no migration is needed.
func (p *Pool) awaitMigration(ctx context.Context, session string) error {
	_, err := p.cfg.Call(ctx, session, MigrateMethod, nil)
	return err
}

// migrationRetry is the delay before a task is tried again if its session does not have the state version of the task's
// app.
const migrationRetry = time.Second

// chooseForAttempt returns the app that is to run an attempt of a task. If that app has a higher state version than the
// session, chooseForAttempt first has the session migrated. The error is a task.PostponedError if there is no app or
// the migration fails.
func (p *Pool) chooseForAttempt(a *task.Attempt, name string) (choice, error) {
	stored := p.versionInReplica(a.Session)
	app, err := p.chooseAt(a.Session, stored, kindTask, name)
	switch {
	case err != nil:
		return app, task.PostponedError{After: time.Millisecond} // the owner waits for an app
	case app.version > stored && p.awaitMigration(a, a.Session) != nil:
		return app, task.PostponedError{After: migrationRetry}
	}
	return app, nil
}

// checkAttemptVersion returns errOtherVersion if the session's state version differs from ofApp, the version of the app
// that runs the task. Call it after each read of the task, before the app gets the data: after an error the app must
// not see the data, and the task runs again. Checking afterwards suffices, because versions only rise: a migration
// before the read is still visible at the check.
func checkAttemptVersion(a *task.Attempt, ofApp uint32) error {
	page, err := a.Read(&wire.Read{Key: VersionKey})
	if err != nil {
		return err
	}
	var stored uint32
	for _, item := range page.GetItems() {
		stored = parseVersion(item.GetValue())
	}
	if stored != ofApp {
		return errOtherVersion
	}
	return nil
}

var errOtherVersion = wire.Errorf(wire.Code_TASK_LOST, "the session has another state version than the app of the attempt")
