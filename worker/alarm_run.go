package worker

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// AlarmAttempts is how often a failing alarm runs before it is reported to the failure hook.
	AlarmAttempts = 6
	// alarmBackoff is the delay after an alarm's first failure.
	alarmBackoff = time.Second
	// guestPauseMax bounds how long a user's rate delays her alarm in another's session, where others may depend on it.
	guestPauseMax = 5 * time.Second
	// failureBytesMax bounds the error text that is stored for a failed alarm or message. The text thus fits into the
	// part of a timer's state that no quota counts (state.TimerStateFreeBytes).
	failureBytesMax = 256
)

// alarmRun is one run of an alarm, or one step of a task. It implements work.
type alarmRun struct {
	alarm *wire.Timer
	state *wire.TimerState
	// committed, if set, is called when the run's Write has taken effect.
	committed func(res *wire.Result)
	// pause is the result of Config.ChargeAlarm.
	pause time.Duration
}

func (run *alarmRun) run(b *batch, r *request) (w *wire.Write, err error) {
	isOpenTask := run.alarm.GetId().IsTask() && run.state.GetResult() == nil
	switch lacksHandler := b.s.w.lacksHandler(run.alarm); {
	case spansRestore(run.alarm):
		w, err = run.correctWait(b.s.w)
	case lacksHandler && isOpenTask:
		w = run.holdForCode(b.s)
	case lacksHandler:
		w, err = run.keepForCode(b, r)
	case isOpenTask:
		w, err = run.advanceTask(b, r.refusal)
	default:
		w, err = run.runHandler(b, r)
	}
	if err == nil {
		w.Origin = &wire.Write_Timer{Timer: &wire.TimerOrigin{Id: run.alarm.GetId(), Set: run.alarm.GetSet()}}
	}
	return w, err
}

func (run *alarmRun) finish(b *batch, r *request, res *wire.Result, err error) {
	if run.pause > 0 && b.s.act == b.act {
		b.s.pauseFor(userAlarmsLane(r.causedBy), run.pause)
	}
	if err == nil && run.committed != nil {
		run.committed(res)
	}
}

// runHandler runs the alarm's handler, the task's result handler, or the failure hook of either.
func (run *alarmRun) runHandler(b *batch, r *request) (*wire.Write, error) {
	id := run.alarm.GetId()
	client := r.aimAtAlarm(run.alarm, run.state, run.state.GetFailure())
	if r.origin == handler.FromAlarmFailure && !b.s.w.hasFailureHook(id) {
		r.outcome = handler.ErrorReply(handler.ErrNoFailureHook)
	}
	b.over.RemoveTimer(run.alarm) // a result handler may start its task again
	identity := b.act.opener
	if id.IsStream() {
		identity = r.tab.Identity
	}
	w, err := b.invokeHandler(r, client, identity)
	if err != nil {
		return nil, err
	}
	isFirstRun := !id.IsTask() && !id.IsStream() && run.state.GetFailures() == 0
	if charge := b.s.w.cfg.ChargeAlarm; charge != nil && isFirstRun && !r.causedBy.IsZero() {
		run.pause = charge(r.causedBy, handler.EffectBytes(w))
		if r.causedBy != wire.UserKey(b.act.opener) {
			run.pause = min(run.pause, guestPauseMax)
		}
	}
	// The next run comes first, so that the handler can cancel or replace it.
	if next := run.scheduleNext(b.s, r, w.GetReply()); next != nil {
		w.Timers = slices.Insert(w.Timers, 0, next)
	}
	return w, nil
}

// aimAtAlarm fills in a request so that it runs the handler of a timer: the alarm's handler, a stream's close hook, or for
// a task the handler of its result. If a failure is given, the request runs the failure hook instead. The result is the Client of the
// handler's Fence, which is part of its idempotency key.
func (r *request) aimAtAlarm(a *wire.Timer, state *wire.TimerState, failure *wire.Reply) (client string) {
	id, result := a.GetId(), state.GetResult()
	r.origin, r.method, r.payload, r.traceparent, r.event = handler.FromAlarm, id.GetName(), a.GetPayload(), state.GetTraceparent(), &event{
		timer: id,
	}
	if id.IsStream() {
		r.aimAtCloseHook(a)
	}
	switch {
	case failure != nil:
		r.origin, r.method, r.event.err, r.event.result = handler.FromAlarmFailure, id.Label(), handler.ReplyError(failure), result
		return "failure of " + id.Label()
	case id.IsTask():
		r.origin = handler.FromTaskResult
		r.payload = result.GetPayload()
		r.event.peer = id.GetKey()
		r.event.err = handler.ReplyError(result)
	}
	return "alarm " + id.Label()
}

// scheduleNext decides what follows a run of an alarm, and returns the change that sets the timer again: for a retry,
// to run the failure hook, for the next period, or to keep an unhandled failure for an operator. It returns nil if the
// alarm is finished.
func (run *alarmRun) scheduleNext(s *session, r *request, reply *wire.Reply) *wire.TimerChange {
	w, state, id := s.w, run.state, run.alarm.GetId()
	log := func(outcome Outcome, text string) {
		w.cfg.Logger.Log(
			w.ctx,
			outcome.logLevel(),
			text,
			"session", s.id,
			"alarm", id.Label(),
			"attempt", state.GetFailures(),
			"code", reply.GetCode().Label(),
			"err", reply.GetMessage(),
		)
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
	case reply.GetCode() == wire.Code_OK && id.IsStream():
		run.committed = func(*wire.Result) { w.counters.add(closeOutcomes[state.GetStream().GetEnd().GetReason()]) }
	case reply.GetCode() == wire.Code_OK:
		run.committed = func(*wire.Result) { w.counters.add(AlarmOK) }
	case state.GetFailures()+1 < AlarmAttempts && !r.permanent && !r.unreadable:
		state.Failures++
		log(AlarmRetried, "an alarm failed and will be retried")
		after := microseconds(handler.Backoff(alarmBackoff, state.GetFailures(), s.id))
		return setAlarmAgain(id, state, min(after, cmp.Or(every, after)))
	default:
		state.Failures++
		log(AlarmFailed, "an alarm failed and will not be retried")
		state.Failure = &wire.Reply{Code: reply.GetCode(), Message: wire.Clip(reply.GetMessage(), failureBytesMax)}
		if r.unreadable { // the failure hook could not read the result either
			w.keepFailure(s.id, id.Label(), state)
			return setAlarmAgain(id, state, keptUS)
		}
		return setAlarmAgain(id, state, 0)
	}
	if id.IsStream() {
		return handler.AfterCloseHook(run.alarm)
	}
	if every == 0 {
		return nil
	}
	nextState, dueUS := state.NextOccurrence(state.GetScheduledUs(), w.cfg.LogTime())
	next := setAlarmAgain(id, nextState, 0)
	next.DueUs = dueUS
	return next
}

// setAlarmAgain returns the change that makes an existing timer due after the given number of microseconds, with a new
// state and the same payload.
func setAlarmAgain(id *wire.TimerID, state *wire.TimerState, afterUS uint64) *wire.TimerChange {
	return &wire.TimerChange{Id: id, KeepPayload: true, AfterUs: afterUS, State: state}
}
