package worker

import (
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// Alarms run a handler at the session's owner at a log time. They are part of
// the session's row, so they move with it and survive its owner. One command
// commits the handler's outcome and removes the alarm, so an alarm takes effect
// once. For a retry or a recurrence the same command sets the alarm again.
//
// An active session has a timer for its first alarm. A session without clients
// is activated shortly before its alarm is due; see wakeup.go.

const (
	// alarmRetry is the delay before a handler runs again if its outcome was not
	// committed. While the byte budget or a quota refuses it, the pauses double,
	// up to alarmRetryMax: each run costs an entry of the log.
	alarmRetry    = time.Second
	alarmRetryMax = time.Minute
)

// alarmTimer schedules the handler of a session's next alarm.
type alarmTimer struct {
	timer env.Timer
	// tried holds, by label, the alarms whose handlers have run but whose outcome
	// is not committed.
	tried map[string]alarmAttempt
}

type alarmAttempt struct {
	set     uint64        // log position at which the alarm was set; identifies this version of the alarm
	retryAt time.Duration // when the alarm may run again, by the worker's clock
	pause   time.Duration // delay between runs; 0 until a budget or quota refuses the handler's writes
	// outcome is set if the log will never accept the handler's writes. The
	// handler does not run again.
	outcome *wire.Reply
}

func (r *alarmTimer) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
	*r = alarmTimer{}
}

// takeAlarmOrSetTimer returns a batch for the first alarm if it is due. Otherwise it sets
// the timer.
func (s *session) takeAlarmOrSetTimer() *batch {
	if s.act == nil {
		return nil
	}
	a, left := s.soonestAlarm()
	if a == nil {
		return nil
	}
	if s.alarmTimer.timer != nil {
		s.alarmTimer.timer.Stop()
	}
	if left > 0 {
		s.alarmTimer.timer = s.w.cfg.Clock.AfterFunc(left, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.wakeActor()
		})
		return nil
	}
	t := s.alarmTimer.lastAttempt(a)
	t.retryAt = s.w.cfg.Clock.Now() + max(t.pause, alarmRetry)
	s.alarmTimer.recordAttempt(a, t)
	state := handler.CloneState(a)
	r := &request{origin: handler.FromAlarm, method: a.GetId().GetName(), seq: state.GetCause(), payload: a.GetPayload(), outcome: t.outcome}
	r.again, r.old = a.GetDueUs() < s.act.since, s.act.guard.precedesTime(a.GetDueUs(), s.act.since)
	return &batch{s: s, act: s.act, reqs: []*request{r}, source: &alarmRun{alarm: a, state: state}}
}

// soonestAlarm returns the alarm that may run first, and the time until then.
// An alarm whose changes were refused does not delay other alarms, which may
// free space. s.mu is held.
func (s *session) soonestAlarm() (first *wire.Timer, left time.Duration) {
	if len(s.act.timers) == 0 {
		return nil, 0
	}
	now, at := s.w.cfg.Clock.Now(), s.w.cfg.LogTime()
	for _, a := range s.act.timers {
		if !s.w.canRunAlarm(a) {
			continue
		}
		in := time.Duration(int64(a.GetDueUs()-at)) * time.Microsecond
		if s.w.hasLostRunner(a) {
			in = min(in, 0)
		}
		if t := s.alarmTimer.lastAttempt(a); t.retryAt > now {
			in = max(in, t.retryAt-now)
		}
		if first == nil || in < left {
			first, left = a, in
		}
	}
	return first, left
}

// canRunAlarm reports whether this node's application has the handler of an alarm or task. Otherwise
// the alarm waits for a node that has it.
func (w *Worker) canRunAlarm(a *wire.Timer) bool {
	switch id := a.GetId(); {
	case id.BelongsToApp():
		return w.app.Hooks().Apps
	case id.IsTask():
		return w.cfg.Tasks != nil && w.cfg.Tasks.Policy("", id.GetName()) != nil
	}
	return w.app.Hooks().Alarm && a.GetId().GetKind() == wire.TimerKind_TIMER_KIND_ALARM
}

// lastAttempt returns the record of an alarm's last run, or the zero value if
// the alarm has been set again since.
func (r *alarmTimer) lastAttempt(a *wire.Timer) alarmAttempt {
	if t := r.tried[a.GetId().Label()]; t.set == a.GetSet() {
		return t
	}
	return alarmAttempt{}
}

func (r *alarmTimer) recordAttempt(a *wire.Timer, t alarmAttempt) {
	if r.tried == nil {
		r.tried = map[string]alarmAttempt{}
	}
	t.set = a.GetSet()
	r.tried[a.GetId().Label()] = t
}

func microseconds(d time.Duration) uint64 { return uint64(max(d, 0).Microseconds()) }
