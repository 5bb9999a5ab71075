package worker

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

const (
	// AlarmAttempts is how often a failing alarm runs before it is reported to the failure hook.
	AlarmAttempts = 6
	// alarmBackoff is the delay after an alarm's first failure.
	alarmBackoff = time.Second
	// failureBytesMax bounds the stored text of a failure, so that it fits store.TimerStateFreeBytes.
	failureBytesMax = 256
)

// alarmRun is one run of an alarm, or one step of a task. It implements batchSource.
type alarmRun struct {
	alarm *wire.Timer
	state *wire.TimerState
	// committed, if set, is called when the run's Write has taken effect.
	committed func(res *wire.Result)
}

func (run *alarmRun) runHandlers(b *batch) {
	var w *wire.Write
	if run.alarm.GetId().IsTask() && run.state.GetResult() == nil {
		w = run.advanceTask(b)
	} else {
		w = run.runHandler(b)
	}
	if w != nil {
		w.Reply, w.Origin = nil, &wire.Write_Timer{Timer: &wire.TimerOrigin{Id: run.alarm.GetId(), Set: run.alarm.GetSet()}}
		b.addWrite(w)
	}
}

// runHandler runs the alarm's handler, the task's result handler, or the failure hook of either.
func (run *alarmRun) runHandler(b *batch) *wire.Write {
	r, id := b.reqs[0], run.alarm.GetId()
	client := r.aimAtAlarm(run.alarm, run.state, run.state.GetFailure())
	if r.origin == handler.FromAlarmFailure && !b.s.w.hasFailureHook(id) {
		r.outcome = handler.ErrorReply(handler.ErrNoFailureHook)
	}
	b.over.RemoveTimer(run.alarm) // a result handler may start its task again
	w := b.invokeHandler(r, client, b.act.opener)
	if w == nil {
		return nil
	}
	// The next run comes first, so that the handler can cancel or replace it.
	if next := run.scheduleNext(b.s, r, w.GetReply()); next != nil {
		w.Timers = slices.Insert(w.Timers, 0, next)
	}
	return w
}

// aimAtAlarm makes r run the handler of an alarm or of a task's result or, if failure is not nil, the failure
// hook. It returns the Client of the run's Fence.
func (r *request) aimAtAlarm(a *wire.Timer, state *wire.TimerState, failure *wire.Reply) (client string) {
	id, result := a.GetId(), state.GetResult()
	r.origin, r.method, r.payload, r.traceparent, r.event = handler.FromAlarm, id.GetName(), a.GetPayload(), state.GetTraceparent(), &event{timer: id}
	switch {
	case failure != nil:
		r.origin, r.method, r.event.err, r.event.result = handler.FromAlarmFailure, id.Label(), handler.ReplyError(failure), result
		return "failure of " + id.Label()
	case id.IsTask():
		r.origin, r.payload, r.event.peer, r.event.err = handler.FromTaskResult, result.GetPayload(), id.GetKey(), handler.ReplyError(result)
	}
	return "alarm " + id.Label()
}

// scheduleNext returns the change that sets the alarm again: for a retry, for the failure hook, for
// its next period, or to keep its failure. It returns nil if the alarm is finished.
func (run *alarmRun) scheduleNext(s *session, r *request, reply *wire.Reply) *wire.TimerChange {
	w, state, id := s.w, run.state, run.alarm.GetId()
	log := func(outcome Outcome, text string) {
		w.cfg.Logger.Log(w.ctx, outcome.logLevel(), text, "session", s.id, "alarm", id.Label(), "attempt", state.GetFailures(), "code", reply.GetCode().Label(), "err", reply.GetMessage())
		run.committed = func(*wire.Result) { w.counters.add(outcome) }
	}
	state.ScheduledUs = cmp.Or(state.GetScheduledUs(), run.alarm.GetDueUs())
	every := state.GetEveryUs()
	switch {
	case r.origin == handler.FromAlarmFailure && reply.GetCode() != wire.Code_OK:
		if !isMissingHook(reply) {
			log(HookFailed, "the failure hook of an alarm failed")
		}
		w.keepFailure(s.id, id.Label(), state)
		if every == 0 {
			return setAlarmAgain(id, state, keptUS)
		}
	case r.origin == handler.FromAlarmFailure:
	case reply.GetCode() == wire.Code_OK:
		run.committed = func(*wire.Result) { w.counters.add(AlarmOK) }
	case state.GetFailures()+1 < AlarmAttempts && !r.permanent:
		state.Failures++
		log(AlarmRetried, "an alarm failed and will be retried")
		after := microseconds(handler.Backoff(alarmBackoff, state.GetFailures(), s.id))
		return setAlarmAgain(id, state, min(after, cmp.Or(every, after)))
	default:
		state.Failures++
		log(AlarmFailed, "an alarm failed and will not be retried")
		state.Failure = &wire.Reply{Code: reply.GetCode(), Message: wire.Clip(reply.GetMessage(), failureBytesMax)}
		return setAlarmAgain(id, state, 0)
	}
	if every == 0 {
		return nil
	}
	// Keep the phase, and skip the periods that have passed.
	late := w.cfg.LogTime() - min(w.cfg.LogTime(), state.GetScheduledUs())
	next := setAlarmAgain(id, &wire.TimerState{EveryUs: every, Cause: handler.NewCause(), Kept: state.GetKept()}, 0)
	next.DueUs = state.GetScheduledUs() + (late/every+1)*every
	return next
}

// setAlarmAgain returns the change that gives an alarm another state and time, and keeps its payload.
func setAlarmAgain(id *wire.TimerID, state *wire.TimerState, afterUS uint64) *wire.TimerChange {
	return &wire.TimerChange{Id: id, KeepPayload: true, AfterUs: afterUS, State: state}
}

func (run *alarmRun) handleResults(b *batch, res []*wire.Result, err error) {
	s := b.s
	if err == nil && res[0].GetCode() == wire.Code_OK && run.committed != nil {
		run.committed(res[0])
	}
	if s.act != b.act {
		return
	}
	if err != nil {
		if code := wire.CodeOf(err); code == wire.Code_SHUTTING_DOWN {
			s.deactivate(code, shutdownMessage)
		} else {
			run.handleRefusal(s, code, errorMessage(err))
		}
		return
	}
	if !b.applyResult(b.reqs[0], b.cmds[0], res[0]) {
		return
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		delete(s.alarmTimer.tried, run.alarm.GetId().Label())
		if !s.stale {
			s.sendAllPushes()
		}
	case wire.Code_RETRY:
		// The alarm is not due yet in log time. Run it again when it is due.
		t := s.alarmTimer.lastAttempt(run.alarm)
		t.retryAt = s.w.cfg.Clock.Now() + time.Duration(run.alarm.GetDueUs()-res[0].GetTimeUs())*time.Microsecond
		s.alarmTimer.recordAttempt(run.alarm, t)
	default:
		run.handleRefusal(s, code, refusalMessage(code))
	}
}

// handleRefusal schedules a retry of the handler if the refusal is temporary.
// Otherwise the refusal becomes the handler's outcome. s.mu is held.
func (run *alarmRun) handleRefusal(s *session, code wire.Code, why string) {
	t := s.alarmTimer.lastAttempt(run.alarm)
	switch {
	case code == wire.Code_OVERLOADED, code == wire.Code_SEQ_MISMATCH:
		// The log had no room, or the activation was stale. The retry that was scheduled with this run suffices.
	case code == wire.Code_BUDGET_EXCEEDED, code == wire.Code_QUOTA_EXCEEDED, t.outcome != nil:
		if t.pause == 0 {
			s.w.cfg.Logger.Error("the writes of an alarm handler were refused; it runs again until there is room", "session", s.id, "alarm", run.alarm.GetId().Label(), "why", why)
		}
		t.pause = min(max(2*t.pause, alarmRetry), alarmRetryMax)
		s.alarmTimer.recordAttempt(run.alarm, t)
	default:
		s.alarmTimer.recordAttempt(run.alarm, alarmAttempt{outcome: &wire.Reply{Code: code, Message: why}})
	}
}
