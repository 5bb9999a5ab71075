package worker

import (
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// A session whose state version is below the application's is upgraded when it becomes active: one
// Write commits the upgrade hook's changes together with the new version (S13). Until then no other
// handler or query runs. If the hook fails, calls and queries get UPGRADE_FAILED, all other work
// waits, and the hook is retried.

// upgrade is the progress of a session's upgrade. It implements batchSource. The session's mutex
// guards it.
type upgrade struct {
	failure *wire.Error   // of the last attempt
	pause   time.Duration // between the last attempt and the next
	timer   env.Timer     // not nil during that pause
}

// isNeeded reports whether the session is active with state of an older version.
func (u *upgrade) isNeeded(s *session) bool {
	return s.act != nil && s.act.stateVersion < s.w.stateVersion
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

func (u *upgrade) reset() {
	if u.timer != nil {
		u.timer.Stop()
	}
	*u = upgrade{}
}

// takeBatch returns the batch of the hook. Between attempts it returns a batch that refuses calls, or nil.
func (u *upgrade) takeBatch(s *session) *batch {
	if u.timer == nil {
		r := &request{origin: handler.FromUpgrade, method: "upgrade", seq: uint64(s.w.stateVersion), again: true, event: &event{stateVersion: s.act.stateVersion}}
		if !s.w.app.Hooks().Upgrade {
			r.outcome = &wire.Reply{}
		}
		return &batch{s: s, act: s.act, reqs: []*request{r}, source: u}
	}
	b := s.takeClientBatch()
	if b == nil {
		b = s.takeNodeCallBatch()
	}
	if b != nil {
		b.refusal = u.failure
	}
	return b
}

func (u *upgrade) runHandlers(b *batch) {
	w := b.invokeHandler(b.reqs[0], fmt.Sprintf("upgrade %016x", b.act.opening), b.act.opener)
	if w == nil {
		// Without a pause the actor would try again at once while the node stops.
		w = &wire.Write{Reply: handler.ErrorReply(errNotServed)}
	}
	if err := handler.ReplyError(w.GetReply()); err != nil {
		b.s.mu.Lock()
		defer b.s.mu.Unlock()
		u.recordFailure(b, err)
		return
	}
	w.Reply, w.Origin = nil, &wire.Write_Hook{Hook: &wire.HookOrigin{Upgrade: true}}
	b.addWrite(w)
}

func (u *upgrade) handleResults(b *batch, res []*wire.Result, err error) {
	s := b.s
	switch {
	case wire.CodeOf(err) == wire.Code_SHUTTING_DOWN && s.act == b.act:
		s.deactivate(wire.Code_SHUTTING_DOWN, shutdownMessage)
	case err != nil:
		u.recordFailure(b, err)
	case !b.applyResult(b.reqs[0], b.cmds[0], res[0]):
	case res[0].GetCode() == wire.Code_SEQ_MISMATCH: // the next Claim shows whether another copy took effect
	case res[0].GetCode() != wire.Code_OK:
		u.recordFailure(b, wire.Errorf(res[0].GetCode(), "%s", refusalMessage(res[0].GetCode())))
	default:
		if u.reset(); !s.stale { // otherwise the next Claim shows whether the upgrade took effect
			s.act.stateVersion = s.w.stateVersion
			s.sendAllPushes()
			s.recheckQueues()
		}
	}
}

// recordFailure schedules the next attempt, and answers the queries that waited for this attempt.
func (u *upgrade) recordFailure(b *batch, err error) {
	s := b.s
	if s.act != b.act {
		return
	}
	u.failure = wire.Errorf(wire.Code_UPGRADE_FAILED, "the session's state could not be upgraded from version %d to %d: see the node's log, and call again later", b.act.stateVersion, s.w.stateVersion)
	u.pause = min(max(2*u.pause, alarmRetry), alarmRetryMax)
	s.w.counters.add(HookFailed)
	s.w.cfg.Logger.Error("the upgrade hook failed; the session's handlers do not run until it succeeds",
		"session", s.id, "from", b.act.stateVersion, "to", s.w.stateVersion, "retry_in", u.pause, "err", err)
	u.timer = s.w.cfg.Clock.AfterFunc(u.pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		u.timer = nil
		s.wakeActor()
	})
	s.keepActive() // so that the next call finds the failure and its pause
	s.recheckQueues()
}

// bypassesApplication reports whether the worker serves a request itself, without the session's keys.
func (r *request) bypassesApplication() bool {
	return r.origin == handler.FromNode && (r.method == wire.PushMethod || r.method == wire.TaskReportMethod || r.method == wire.AckMethod)
}
