package worker

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// Alarms run a handler at the session's owner at a log time. They are part of
// the session's row, so they move with it and survive its owner. One command
// commits the handler's outcome and removes the alarm, so an alarm takes effect
// once. For a retry or a recurrence the same command sets the alarm again.
//
// An active session wakes up for its first timer. A session without clients
// is activated shortly before its timer is due; see work_wakeup.go.

// timerLane is the key under which the retries of one timer back off, without delaying other timers. It includes the
// log position at which the timer was set, so a timer that is set again starts without a backoff.
type timerLane struct {
	kind      wire.TimerKind
	name, key string
	set       uint64
}

func laneOfTimer(t *wire.Timer) timerLane {
	return timerLane{t.GetId().GetKind(), t.GetId().GetName(), t.GetId().GetKey(), t.GetSet()}
}

// userAlarmsLane is the key under which a user's alarms in one session pause while her alarms exceed her rate (P9). The
// pause follows a run, so her alarms elsewhere cannot delay her only alarm here, such as the end of an auction.
type userAlarmsLane wire.CallerKey

// timerSource is the workSource for alarms, tasks and retries. It offers one timer at a time: the most overdue one that is not
// waiting for a retry.
type timerSource struct{}

func (timerSource) hasWork(s *session) bool { return slices.ContainsFunc(s.act.timers, hasHandler) }

// hasHandler reports whether a handler runs when a timer is due. A stream's timer has one only between the end of the
// stream and its close hook.
func hasHandler(t *wire.Timer) bool {
	return !t.GetId().IsStream() || t.GetState().GetStream().AwaitsHook()
}

func (src timerSource) offer(b *batch) {
	if !src.hasWork(b.s) {
		return
	}
	t, next := b.s.findDueTimer()
	if t == nil {
		b.s.triesEarly = false
		if next > 0 {
			b.s.wakeAfter(next)
		}
		return
	}
	due := t
	t, isBehind := b.s.keepOrder(due)
	if t == due && !isBehind {
		if t = b.s.sweepBefore(due); t == nil {
			src.offer(b)
			return
		}
	}
	if !t.GetId().IsTask() && !t.GetId().IsStream() && !b.takeTurn(t.Caller()) {
		return
	}
	r := b.newTimerRequest(t, t != due && t.PausesAfterFailure(), isBehind)
	if r == nil { // the local replica lags
		b.s.pauseFor(laneOfTimer(t), workRetry)
		b.s.wakeAfter(workRetry)
		return
	}
	r.lane, r.policy, r.isListed = laneOfTimer(t), &workPolicy, t.KeepsFailure()
	r.again = t.GetDueUs() < b.act.since
	r.old = !t.GetId().IsStream() && b.act.guard.precedesTime(t.GetDueUs(), b.act.since)
	if t.GetId().IsRetry() {
		r.outcome = cmp.Or(t.GetState().GetFailure(), r.outcome) // of a discard
	}
	b.add(r)
}

// newTimerRequest returns the request for the work of a due timer, or nil if that cannot be read yet. isEarly is set
// if the timer runs in place of a later one, and isBehind is a result of keepOrder. s.mu is held.
func (b *batch) newTimerRequest(t *wire.Timer, isEarly, isBehind bool) *request {
	switch id := t.GetId(); {
	case !id.IsRetry():
		run := &alarmRun{alarm: t, state: handler.CloneState(t), isBehind: isBehind}
		run.isEarly = isEarly || b.s.w.failedBeforeApp(t)
		return &request{
			work: run, dueUS: t.GetDueUs(),
			origin: handler.FromAlarm, method: id.GetName(), seq: t.GetState().GetCause(), causedBy: t.Caller(),
		}
	case id.GetName() == wire.RetryOfLeave:
		i, _ := b.act.findMember(id.GetKey())
		return b.s.newHookRequest(b.act.members[i], b.s.w.app.AppHooks(b.s.id))
	}
	return b.s.newRedelivery(t.GetId())
}

// findDueTimer returns the most overdue timer that may run now, or nil. It also returns the time until the next timer
// becomes due, or 0 if no timer lies in the future. s.mu is held.
func (s *session) findDueTimer() (due *wire.Timer, next time.Duration) {
	at := s.w.cfg.LogTime()
	waiting := s.w.taskQueue.listWaitingGroups(s.id)
	for _, t := range s.act.timers {
		switch in := time.Duration(int64(t.GetDueUs()-at)) * time.Microsecond; {
		case waiting.haveTask(s.act, t):
		case !hasHandler(t), s.act.closing && !t.GetId().IsStream():
		case in > 0 && !s.w.hasLostRunner(t) && !(s.triesEarly && s.w.failedBeforeApp(t)):
			next = min(in, cmp.Or(next, in))
		case !s.mayRunNow(t):
		case (due == nil || t.GetDueUs() < due.GetDueUs()) && s.isReady(laneOfTimer(t)):
			due = t
		}
	}
	return due, next
}

// mayRunNow reports whether a timer is free of the pauses that it shares with others. s.mu is held.
func (s *session) mayRunNow(t *wire.Timer) bool {
	if t.GetState().GetFailures() > 0 && !s.isReady(failedWorkLane{}) || !s.isReady(newWorkLane{}) {
		return false
	}
	return len(s.retries) == 0 || t.GetId().IsTask() || t.GetId().IsStream() || s.isReady(userAlarmsLane(t.Caller()))
}

// nextTimerUS returns the log time at which the session's first timer is due, apart from the tasks that wait for their
// turn. It returns 0 if a task has lost its runner, and math.MaxUint64 if there is no timer. s.mu is held.
func (s *session) nextTimerUS() uint64 {
	next := uint64(math.MaxUint64)
	waiting := s.w.taskQueue.listWaitingGroups(s.id)
	for _, t := range s.act.timers {
		if s.w.hasLostRunner(t) {
			return 0
		}
		if !waiting.haveTask(s.act, t) {
			next = min(next, t.GetDueUs())
		}
	}
	return next
}

// otherWorkUS returns the log time from which the session needs an activation although its tasks wait. It returns 0 in
// any doubt. s.mu is held.
func (s *session) otherWorkUS() uint64 {
	if s.act == nil || s.stale || s.running != nil || s.actor == actorCommitting || s.act.closing || len(s.act.members) > 0 {
		return 0
	}
	return s.nextTimerUS()
}

var errNoApps = wire.Errorf(wire.Code_NO_APP, "the session's owner serves no apps")

// checkHandler returns UNKNOWN_METHOD if this node's build lacks the handler of a timer, as after a rollback, and errNoApps if
// the timer needs an app that cannot connect here.
func (w *Worker) checkHandler(id *wire.TimerID) error {
	exists := true
	switch {
	case id.BelongsToApp() && !w.app.Hooks().Apps:
		return errNoApps
	case id.BelongsToApp():
	case id.IsStream():
		exists = w.app.Method(id.GetName()).Kind == handler.MethodStream
	case id.IsTask():
		exists = w.cfg.Tasks != nil && w.cfg.Tasks.HasTask(id.GetName())
	case id.IsWork():
		exists = w.app.Hooks().Alarm
	}
	if !exists {
		return wire.Errorf(wire.Code_UNKNOWN_METHOD, "the node's build has no handler for it")
	}
	return nil
}

func microseconds(d time.Duration) uint64 { return uint64(max(d, 0).Microseconds()) }
