package app

import (
	"context"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/task"
	"github.com/baton-cluster/baton/store"
)

// Each type of an app has a state version, and so has each session. A session is served by the connected apps with the
// lowest version that is not below its own. If that version is higher, the session's first request makes the worker
// run an upgrade, which commits the app's migration together with the new version. So an older app never gets a newer
// session, and a newer app gets an older one only to migrate it.

const (
	// versionKey holds a session's state version as a decimal number. Without it the version is 0.
	versionKey = wire.ReservedPrefix + "app-version"
	// migrateMethod does nothing but wait for a session's migration. It is for work that runs outside the session's actor.
	migrateMethod = wire.ReservedPrefix + "migrate"
	// versionsLevel is the feature level from which all nodes keep newer sessions from older apps.
	versionsLevel = 2
)

func parseVersion(text []byte) uint32 {
	if len(text) == 0 {
		return 0
	}
	version, _ := strconv.ParseUint(string(text), 10, 32)
	return uint32(version)
}

func versionOf(v *handler.View) uint32 {
	text, _ := v.Get(versionKey)
	return parseVersion(text)
}

// versionInReplica returns a session's version in the local replica, which may lag. Each run checks the version again.
func (p *Pool) versionInReplica(session string) (version uint32) {
	p.cfg.View(func(st *store.Reader) {
		view := st.View()
		defer view.Close()
		if s := view.Session(session); s != nil {
			text, _ := s.Get(versionKey)
			version = parseVersion(text)
		}
	})
	return version
}

// checkVersions refuses an app with state versions while a node of the cluster may ignore them.
func (p *Pool) checkVersions(types manifest) (err error) {
	p.cfg.View(func(st *store.Reader) {
		for name, t := range types {
			if t.StateVersion > 0 && st.FeatureLevel() < versionsLevel {
				err = wire.Errorf(
					wire.Code_BAD_REQUEST,
					"the type %q has a state version, which needs a finalized upgrade of the nodes: run `baton upgrade finalize`",
					name,
				)
			}
		}
	})
	return err
}

// servingVersion returns the version of the apps that get the runs of a session with the version stored. That is the
// version of the app that hosts its room, because that app must be able to save. It returns stored if there is no such app.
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

// hooksVersion returns the version of the apps whose hooks are in force for a session, and false if all apps have the same.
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

// otherVersionError explains why the apps of another version than serving do not get a run.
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

// NewerSessions returns examples of the sessions that requests have met, and that are newer than all connected apps of their type.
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

// needsMigration reports whether a run must wait for the migration of its session to an app's version. A session
// without data gets the version before its first change.
func (r *run) needsMigration(stored, ofApp uint32) bool {
	return stored < ofApp && r.req.Kind != kindMigrate && (r.tx != nil || hasAppData(r.view))
}

// migrate is the worker's upgrade hook for apps. It does nothing if the newer apps have left in the meantime.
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
		to = r.req.StateVersion // of the app that has answered
	}
	if to == from {
		return nil
	}
	return tx.Put(versionKey, strconv.AppendUint(nil, uint64(to), 10))
}

// serveMigrateMethod is the handler of migrateMethod.
func (p *Pool) serveMigrateMethod(v *handler.View) error {
	if stored := versionOf(v); p.servingVersion(v.Session(), stored) > stored {
		return handler.ErrNeedsUpgrade
	}
	return nil
}

// awaitMigration returns when a session's owner has migrated it, or has found no need to.
func (p *Pool) awaitMigration(ctx context.Context, session string) error {
	_, err := p.cfg.Call(ctx, session, migrateMethod, nil)
	return err
}

// migrationRetry is the pause of a task whose session could not be migrated.
const migrationRetry = time.Second

// chooseForAttempt returns the app for an attempt of a task, after the migration that this app needs. Its errors are
// those of RunTask.
func (p *Pool) chooseForAttempt(a *task.Attempt, name string) (choice, error) {
	stored := p.versionInReplica(a.Session)
	app, err := p.chooseAt(a.Session, stored, kindTask, name)
	switch {
	case err == errNoHandler && p.absences.noteWait(a.Session, kindTask, name):
		return app, errMissingHandler(name)
	case err != nil:
		return app, task.PostponedError{After: time.Millisecond} // the owner waits for an app
	case app.version > stored && p.awaitMigration(a, a.Session) != nil:
		return app, task.PostponedError{After: migrationRetry}
	}
	return app, nil
}

// checkAttemptVersion is called after a task's read. If the session has another version than the app, the app must not
// see the result, and the task runs again. Versions only rise, so a newer state is also noticed for the time of the read.
func checkAttemptVersion(a *task.Attempt, ofApp uint32) error {
	page, err := a.Read(&wire.Read{Key: versionKey})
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
