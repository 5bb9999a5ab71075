package worker

import (
	"cmp"
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// A session whose state version is below the application's is upgraded when it becomes active: one
// Write commits the upgrade hook's changes together with the new version (S13). Until then no other
// handler or query runs. If the hook fails, calls and queries get UPGRADE_FAILED, all other work
// waits, and the hook is retried.
//
// The sessions of apps use the same steps, but begin them when a handler returns handler.ErrNeedsUpgrade.

// upgradePolicy records no refusal, because each Write of the hook raises the version.
var upgradePolicy = policy{comesFirst: true, pauseMin: workRetry, pauseMax: workRetryMax}

// upgrade is the progress of a session's upgrade. It is the source, the work and the lane of the hook. The session's mutex
// guards it.
type upgrade struct {
	failure *wire.Error // of the last attempt
	// forApps is set while the session waits for its migration by an app. That ends if the set of apps changes.
	forApps     bool
	appsVersion uint64
}

// isNeeded reports whether the session is active with state of an older version.
func (u *upgrade) isNeeded(s *session) bool {
	return s.act != nil && (s.act.stateVersion < s.w.stateVersion || u.forApps && u.appsVersion == s.w.app.Hooks().AppsVersion)
}

// requestForApps makes the session's next batch the migration by an app.
func (u *upgrade) requestForApps(s *session) {
	if !u.isNeeded(s) {
		*u = upgrade{forApps: true, appsVersion: s.w.app.Hooks().AppsVersion}
		delete(s.retries, u)
	}
}

// forgetIfAppsChanged releases the queries that have waited for a migration which is no longer due.
func (u *upgrade) forgetIfAppsChanged(s *session) {
	if u.forApps && !u.isNeeded(s) {
		*u = upgrade{}
		s.recheckQueues()
	}
}

// isPending reports whether queries must wait for the first attempt.
func (u *upgrade) isPending(s *session) bool { return u.isNeeded(s) && u.failure == nil }

// refusal returns the error for calls and queries, or nil if their handlers may run.
func (u *upgrade) refusal(s *session) *wire.Error {
	if !u.isNeeded(s) {
		return nil
	}
	return u.failure
}

// offer adds the hook's request. After a failure, and until the next attempt, it adds calls that are refused.
func (u *upgrade) offer(b *batch) {
	w := b.s.w
	r := &request{
		work:   u,
		lane:   u,
		policy: &upgradePolicy,
		origin: handler.FromUpgrade,
		method: "upgrade",
		seq:    uint64(w.stateVersion),
		again:  true,
		event:  &event{stateVersion: b.act.stateVersion},
	}
	r.event.inApp = b.act.stateVersion >= w.stateVersion
	if !r.event.inApp && !w.app.Hooks().Upgrade {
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
	w, err := b.invokeHandler(r, fmt.Sprintf("upgrade %016x", b.act.opening), b.act.opener)
	if err = cmp.Or(err, handler.ReplyError(w.GetReply())); err != nil {
		return nil, err
	}
	w.Origin = &wire.Write_Hook{Hook: &wire.HookOrigin{Upgrade: true}}
	return w, nil
}

// finish also answers the queries that waited for this attempt.
func (u *upgrade) finish(b *batch, r *request, _ *wire.Result, err error) {
	s := b.s
	defer s.recheckQueues()
	if err == nil {
		*u = upgrade{}
		b.act.stateVersion = s.w.stateVersion
		return
	}
	s.w.unupgraded.Add(s.id)
	switch {
	case wire.CodeOf(err) == wire.Code_BUDGET_EXCEEDED:
		u.failure = wire.Errorf(
			wire.Code_UPGRADE_FAILED,
			"there is no room for the session's new state version: %s",
			refusalMessage(wire.Code_BUDGET_EXCEEDED),
		)
		s.w.cfg.Logger.Error("there is no room to upgrade a session; its handlers do not run until there is", "session", s.id)
	case r.event.inApp:
		u.failure = wire.Errorf(
			wire.Code_UPGRADE_FAILED,
			"the migrate of the session's type has failed: see the logs of app and node, and call again later",
		)
		s.w.cfg.Logger.Error(
			"the migrate of an app failed; the session's handlers do not run until it succeeds",
			"session",
			s.id,
			"err",
			err,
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
			"session",
			s.id,
			"from",
			b.act.stateVersion,
			"to",
			s.w.stateVersion,
			"err",
			err,
		)
	}
	s.w.counters.add(HookFailed)
	s.keepActive() // so that the next call finds the failure and its pause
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

// bypassesApplication reports whether the worker serves a request itself, without the session's keys.
func (r *request) bypassesApplication() bool {
	return r.origin == handler.FromNode && (r.method == wire.PushMethod || r.method == wire.TaskReportMethod || r.method == wire.AckMethod)
}
