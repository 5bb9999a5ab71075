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

// timerPolicy is the retry policy for alarms and tasks. If a Write exceeds a budget or a quota, the handler runs again
// until there is space, however long that takes. Any other refusal, such as a receiver's full inbox, counts as a
// failure of the handler.
var timerPolicy = policy{
	noSpaceCodes: []wire.Code{wire.Code_BUDGET_EXCEEDED, wire.Code_QUOTA_EXCEEDED}, spaceWait: math.MaxInt64,
	recordsRefusal: true, pauseMin: workRetry, pauseMax: workRetryMax,
}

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

// timerSource is the workSource for alarms and tasks. It offers one timer at a time: the most overdue one that is not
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
		if next > 0 {
			b.s.wakeAfter(next)
		}
		return
	}
	if !t.GetId().IsTask() && !t.GetId().IsStream() && !b.takeTurn(t.Caller()) {
		return
	}
	state := handler.CloneState(t)
	b.add(&request{
		work: &alarmRun{alarm: t, state: state}, lane: laneOfTimer(t), policy: &timerPolicy, dueUS: t.GetDueUs(),
		origin: handler.FromAlarm, method: t.GetId().GetName(), seq: state.GetCause(), causedBy: t.Caller(),
		again: t.GetDueUs() < b.act.since, old: !t.GetId().IsStream() && b.act.guard.precedesTime(t.GetDueUs(), b.act.since),
	})
}

// findDueTimer returns the most overdue timer that may run now, or nil. It also returns the time until the next timer
// becomes due, or 0 if no timer lies in the future. s.mu is held.
func (s *session) findDueTimer() (due *wire.Timer, next time.Duration) {
	at := s.w.cfg.LogTime()
	waiting := s.w.taskQueue.listWaitingUsers(s.id)
	for _, t := range s.act.timers {
		switch in := time.Duration(int64(t.GetDueUs()-at)) * time.Microsecond; {
		case waiting.haveTask(s.act, t):
		case !hasHandler(t), s.act.closing && !t.GetId().IsStream(), !s.w.canRunAlarm(t) && !s.w.lacksHandler(t):
		case in > 0 && !s.w.hasLostRunner(t):
			next = min(in, cmp.Or(next, in))
		case s.awaitsHandler(t):
		case len(s.retries) > 0 && !t.GetId().IsTask() && !t.GetId().IsStream() && !s.isReady(userAlarmsLane(t.Caller())):
		case (due == nil || t.GetDueUs() < due.GetDueUs()) && s.isReady(laneOfTimer(t)):
			due = t
		}
	}
	return due, next
}

// nextTimerUS returns the log time at which the session's first timer is due, apart from the tasks that wait for their
// turn. It returns 0 if a task has lost its runner, and math.MaxUint64 if there is no timer. s.mu is held.
func (s *session) nextTimerUS() uint64 {
	next := uint64(math.MaxUint64)
	waiting := s.w.taskQueue.listWaitingUsers(s.id)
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

// canRunAlarm reports whether this node's application has the handler of an alarm or task. Otherwise
// the work of an app waits for a node that has apps; for other work, see work_missing.go.
func (w *Worker) canRunAlarm(a *wire.Timer) bool {
	switch id := a.GetId(); {
	case id.BelongsToApp():
		return w.app.Hooks().Apps
	case id.IsStream():
		return w.app.Method(id.GetName()).Kind == handler.MethodStream
	case id.IsTask():
		return w.cfg.Tasks != nil && w.cfg.Tasks.Policy("", id.GetName()) != nil
	}
	return w.app.Hooks().Alarm && a.GetId().GetKind() == wire.TimerKind_TIMER_KIND_ALARM
}

func microseconds(d time.Duration) uint64 { return uint64(max(d, 0).Microseconds()) }
