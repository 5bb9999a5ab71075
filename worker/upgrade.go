package worker

import (
	"cmp"
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// A session whose state version is below the application's is upgraded when it becomes active: one
// Write commits the upgrade hook's changes together with the new version (S13). Until then no other
// handler or query runs. If the hook fails, calls and queries get UPGRADE_FAILED, all other work
// waits, and the hook is retried.
//
// The sessions of apps use the same steps, but begin them when a handler returns handler.ErrNeedsUpgrade. So does the
// creation of a new session, which is its first upgrade; see session_type.go.

// upgradePolicy is the retry policy for the hook that upgrades a session's state. A refused upgrade is retried with a
// backoff. The refusal is never committed as a reply, because any Write of this hook raises the session's state
// version.
var upgradePolicy = policy{comesFirst: true, pauseMin: workRetry, pauseMax: workRetryMax}

// upgrade tracks the conversion of a session's state to the application's newer state version. It also offers and runs
// the upgrade hook for the actor, and is the key of that hook's backoff. The session's mutex guards it.
type upgrade struct {
	failure *wire.Error // why the last attempt to upgrade failed, or nil
	// isRequested is set if the session must be created, or if an app has reported that it must upgrade the session's state.
	// It counts only while Hooks.AppsVersion equals appsVersion, that is, until an app connects or leaves.
	isRequested bool
	appsVersion uint64
}

// isNeeded reports whether the session is active with state of an older version.
func (u *upgrade) isNeeded(s *session) bool {
	if s.act == nil {
		return false
	}
	isWantedByApp := u.isRequested && u.appsVersion == s.w.app.Hooks().AppsVersion
	return s.act.stateVersion < s.w.stateVersion || isWantedByApp
}

// request makes the actor create the session, or run an app's upgrade of its state, before any other handler. It does
// nothing if an upgrade is already due. s.mu is held.
func (u *upgrade) request(s *session) {
	if !u.isNeeded(s) {
		*u = upgrade{isRequested: true, appsVersion: s.w.app.Hooks().AppsVersion}
		delete(s.retries, u)
	}
}

// forgetIfAppsChanged drops an app's request to upgrade the session's state if the set of connected apps has changed
// since, and starts the queries that waited for the upgrade. s.mu is held.
func (u *upgrade) forgetIfAppsChanged(s *session) {
	if u.isRequested && !u.isNeeded(s) {
		*u = upgrade{}
		s.recheckQueues()
	}
}

// isPending reports whether the session's state needs an upgrade that has not failed yet. Queries wait while that is
// so.
func (u *upgrade) isPending(s *session) bool { return u.isNeeded(s) && u.failure == nil }

// refusal returns the error that calls and queries get while the session's upgrade has failed and is still needed.
// Otherwise it returns nil.
func (u *upgrade) refusal(s *session) *wire.Error {
	if !u.isNeeded(s) {
		return nil
	}
	return u.failure
}

// hasRefusedCreation reports whether the hook for new sessions has refused the session. Other failures have another code.
func (u *upgrade) hasRefusedCreation() bool {
	return u.failure != nil && u.failure.Code == wire.Code_APPLICATION_ERROR
}

// offer adds the request for the upgrade hook to the batch. While a failed upgrade waits for its retry, offer adds the
// pending calls instead, which then get the upgrade's error without running their handlers.
func (u *upgrade) offer(b *batch) {
	w := b.s.w
	r := &request{
		work:     u,
		lane:     u,
		policy:   &upgradePolicy,
		origin:   handler.FromUpgrade,
		method:   "upgrade",
		seq:      uint64(w.stateVersion),
		again:    true,
		causedBy: wire.UserKey(b.act.opener),
		event:    &event{stateVersion: b.act.stateVersion},
	}
	hasHook := true
	switch t := w.app.TypeOf(b.s.id); {
	case b.act.stateVersion < w.stateVersion:
		hasHook = w.app.Hooks().Upgrade
	case b.act.isNew && t.IsKnown:
		r.method, r.seq = "OnCreate", 1
		r.event.creates, r.event.inApp = true, t.OfApp
		r.event.closes = u.hasRefusedCreation()
		hasHook = t.OnCreate && !r.event.closes
	default:
		r.event.inApp = true
		hasHook = w.app.Hooks().Apps // a query may ask for a creation that has just taken effect
	}
	if !hasHook {
		r.outcome = &wire.Reply{}
	}
	if b.add(r) || u.failure == nil {
		return
	}
	b.refusal = u.failure
	(clientSource{}).offer(b)
	if len(b.reqs) == 0 {
		nodeSource{}.offer(b)
	}
}

func (u *upgrade) run(b *batch, r *request) (*wire.Write, error) {
	cause := "upgrade"
	if r.event.creates {
		cause = "create"
	}
	w, err := b.invokeHandler(r, fmt.Sprintf("%s %016x", cause, b.act.opening), b.act.opener)
	if err = cmp.Or(err, handler.ReplyError(w.GetReply())); err != nil {
		return nil, err
	}
	if r.event.closes {
		w.Close = true
		return w, nil
	}
	hook := &wire.HookOrigin{Upgrade: true, Create: r.event.creates, ShortenTtl: w.GetTtlUs() != 0}
	if r.event.creates {
		w.TtlUs = b.s.w.app.TypeOf(b.s.id).TTLUS()
		// A session may have been used for long before any app had its type.
		hook.ShortenTtl = b.state.Bytes() == 0 && len(b.state.Collections()) == 0
	}
	w.Origin = &wire.Write_Hook{Hook: hook}
	return w, nil
}

// finish records the outcome of an attempt to upgrade the session's state, and starts the queries that have waited for
// it. After a failure, calls and queries get UPGRADE_FAILED until a retry succeeds.
func (u *upgrade) finish(b *batch, r *request, _ *wire.Result, err error) {
	s := b.s
	defer s.recheckQueues()
	if err == nil {
		*u = upgrade{}
		b.act.stateVersion = s.w.stateVersion
		b.act.rules, b.act.renewAtUS = typeRules{}, 0 // the TTL may be shorter now
		return
	}
	if r.event.creates && wire.CodeOf(err) == wire.Code_APPLICATION_ERROR && b.act.isEmpty() {
		u.failure = &wire.Error{Code: wire.Code_APPLICATION_ERROR, Message: errorMessage(err)}
		s.w.cfg.Logger.Info("the onCreate of a session has refused it", "session", s.id, "err", err)
		u.reportFailure(s)
		return
	}
	s.w.unupgraded.Add(s.id)
	switch {
	case wire.CodeOf(err) == wire.Code_BUDGET_EXCEEDED:
		u.failure = wire.Errorf(
			wire.Code_UPGRADE_FAILED,
			"there is no room for the session's new state version: %s",
			handler.RefusalMessage(wire.Code_BUDGET_EXCEEDED),
		)
		s.w.cfg.Logger.Error("there is no room to upgrade a session; its handlers do not run until there is", "session", s.id)
	case r.event.creates:
		u.failure = wire.Errorf(
			wire.Code_UPGRADE_FAILED,
			"the onCreate of the session's type has failed: see the logs of app and node, and call again later",
		)
		s.w.cfg.Logger.Error("the onCreate of a session failed; its handlers do not run until it succeeds", "session", s.id, "err", err)
	case r.event.inApp:
		u.failure = wire.Errorf(
			wire.Code_UPGRADE_FAILED,
			"the migrate of the session's type has failed: see the logs of app and node, and call again later",
		)
		s.w.cfg.Logger.Error(
			"the migrate of an app failed; the session's handlers do not run until it succeeds",
			"session", s.id,
			"err", err,
		)
	default:
		u.failure = wire.Errorf(
			wire.Code_UPGRADE_FAILED,
			"the session's state could not be upgraded from version %d to %d: see the node's log, and call again later",
			b.act.stateVersion,
			s.w.stateVersion,
		)
		s.w.cfg.Logger.Error(
			"the upgrade hook failed; the session's handlers do not run until it succeeds",
			"session", s.id,
			"from", b.act.stateVersion,
			"to", s.w.stateVersion,
			"err", err,
		)
	}
	s.w.counters.add(HookFailed)
	u.reportFailure(s)
}

// reportFailure keeps the session active after a failed hook, and releases the clients that wait to join. s.mu is held.
func (u *upgrade) reportFailure(s *session) {
	s.keepActive() // so that the next call finds the failure and its pause
	if s.act != nil {
		s.admitJoiners()
	}
}

// FailedUpgrades returns examples of the active sessions whose upgrade has failed, and is still due.
func (w *Worker) FailedUpgrades() (ids []string) {
	return w.unupgraded.Select(func(id string) bool {
		s := w.findSession(id)
		if s == nil {
			return false
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.upgrade.refusal(s) != nil
	})
}

// bypassesApplication reports whether a request is one of the built-in calls of nodes that run no code of the
// application and read no keys: a push, a task's report, or upkeep. These work even if the session's upgrade
// has failed.
func (r *request) bypassesApplication() bool {
	isBuiltin := r.method == wire.PushMethod || r.method == wire.TaskReportMethod
	return r.isUpkeep() || r.origin == handler.FromNode && isBuiltin
}
