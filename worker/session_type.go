package worker

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A session's type decides how long the session lives, whoever opens it. The node that proposes the Open puts the type's
// TTL into that command. If it does not know the type, or if the type has a hook for new sessions, it marks the session as
// new. The owner then creates the session before any other handler runs, with the steps of an upgrade (upgrade.go). While
// the type's app is away from all workers, the Open is refused.
//
// If the hook fails with an application's error, the session is refused: calls get that error for a second, and the owner
// then closes the session.
//
// Only the creation of a session that has no data, and an upgrade that asks for it, shorten a TTL. Each other Write raises
// the TTL to the type's, so that a deploy deletes nothing.

// applyType implements locate.Config.ApplyType.
func (w *Worker) applyType(o *wire.OpenSession) error {
	opening := w.app.PlanOpening(o.GetSession())
	if opening.IsNew && !w.canCreate(o.GetSession()) && w.isTypeAway(o.GetSession()) {
		return wire.Errorf(
			wire.Code_NO_APP,
			"session %q cannot be opened without its type, and no app with that type is connected: start the app",
			o.GetSession(),
		)
	}
	if opening.TTLUS != 0 {
		o.TtlUs = opening.TTLUS
	}
	o.IsNew = opening.IsNew
	return nil
}

// isTypeAway reports whether a session does not exist, and its type is that of an app which no worker of the cell has at
// present. The session would get its opener's TTL, and might expire before its type had a say.
func (w *Worker) isTypeAway(session string) (isAway bool) {
	w.cfg.View(func(st *state.Reader) {
		hasApp := func(row *wire.WorkerRow) bool { return row.HasApp(session) }
		isAway = st.Header(session) == nil && st.HasHadApp(session) && !slices.ContainsFunc(st.Workers(), hasApp)
	})
	return isAway
}

// RefusesClose reports whether a client with a grant and a permission must leave it to a handler to close a session. That
// is so if the session has a type, and the client is no back end. isNew is that of the session's row.
//
// The answer must hold if this node's build lacks the type, while the type's app is away, and after a restore, when no
// worker remembers that app. So a session that an app's token covers has a type, unless it still waits for a type to
// create it.
func (w *Worker) RefusesClose(session string, isNew bool, g *wire.Grant, p wire.Permission) bool {
	if p == wire.Permission_PERMISSION_INTERNAL {
		return false
	}
	t := w.app.TypeOf(session)
	wasCreatedByApp := t.OfApp && !isNew
	if g.GetLogin() != nil || t.IsKnown || wasCreatedByApp {
		return true
	}
	return w.hasHadType(session)
}

func (w *Worker) hasHadType(session string) (hasHad bool) {
	w.cfg.View(func(st *state.Reader) { hasHad = st.HasHadType(session) })
	return hasHad
}

// refusesClose is Worker.RefusesClose for a client of an active session. s.mu is held.
func (s *session) refusesClose(att *attachment) bool {
	return s.w.RefusesClose(s.id, s.act.isNew, att.grant, att.permission)
}

// warnsOfClose reports whether a client that attaches is told that its close would be refused. To keep an attach cheap, it
// looks for the types of other builds only if the id names a type. s.mu is held.
func (s *session) warnsOfClose(att *attachment) bool {
	mayHaveType := wire.TypePrefix(s.id) != "" || s.rules().ttlUS != 0
	return att.permission == wire.Permission_PERMISSION_CLOSE && mayHaveType && s.refusesClose(att)
}

// hasJoinHook reports whether the node or a connected app has a join hook for a session.
func (w *Worker) hasJoinHook(session string) bool {
	return w.app.Hooks().Join || w.app.AppHooks(session).Join
}

// typeRules caches what each batch needs to know of its session's type.
type typeRules struct {
	isValid     bool
	appsVersion uint64 // the value of Hooks.AppsVersion for which the rules hold
	ttlUS       uint64
	hasJoinHook bool
}

// rules returns the rules of the type of an active session. s.mu is held.
func (s *session) rules() typeRules {
	cached := &s.act.rules
	if version := s.w.app.Hooks().AppsVersion; !cached.isValid || cached.appsVersion != version {
		*cached = typeRules{isValid: true, appsVersion: version, ttlUS: s.w.app.TypeOf(s.id).TTLUS(), hasJoinHook: s.w.hasJoinHook(s.id)}
	}
	return *cached
}

// longerTTL returns the TTL of the session's type in microseconds if the next Write must raise the session's TTL to it,
// and otherwise 0. s.mu is held.
func (s *session) longerTTL() uint64 {
	if ttlUS := s.rules().ttlUS; ttlUS > s.act.attributes.TTLUS {
		return ttlUS
	}
	return 0
}

// canCreate reports whether a session that is new can be created here, because this node knows its type.
func (w *Worker) canCreate(session string) bool { return w.app.TypeOf(session).IsKnown }

// awaitsCreation reports whether the session is new, and its app is expected to return or has just returned. s.mu is held.
func (s *session) awaitsCreation() bool {
	if !s.act.isNew {
		return false
	}
	if s.w.app.AppHooks(s.id).Away {
		return true
	}
	return s.w.canCreate(s.id) && s.upgrade.failure == nil
}

// isEmpty reports whether a session has no keys and no collections.
func (c *committed) isEmpty() bool { return c.bytes == 0 && len(c.collections) == 0 }

// wakeForCreation activates a new session of this worker, so that it is created even if nobody uses it.
func (u *wakeups) wakeForCreation(id string) {
	sum := u.w.readSummary(id)
	if !sum.IsNew || !u.w.isOwner(sum.Owner) {
		return
	}
	if u.w.canCreate(id) || u.w.app.AppHooks(id).Away {
		u.wakeSession(id, func(*session) bool { return true })
	}
}
