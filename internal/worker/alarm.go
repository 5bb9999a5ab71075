package worker

import (
	"bytes"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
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
	// AlarmPeriodMin is the shortest period of a recurring alarm.
	AlarmPeriodMin = 10 * time.Millisecond
)

// SetAlarm makes the alarm handler run after some time, with name and payload: once, or repeatedly if
// every is not 0. It replaces the session's alarm of the same name. It fails with BAD_KEY,
// VALUE_TOO_LARGE or BAD_REQUEST.
func (tx *Tx) SetAlarm(name string, after, every time.Duration, payload []byte) error {
	switch {
	case !isAlarmName(name):
		return wire.Errorf(wire.Code_BAD_KEY, "the name of an alarm has 1 to %d bytes of UTF-8, and does not begin with %q", wire.KeyBytesMax, wire.ReservedPrefix)
	case !tx.w.app.Hooks().Alarm:
		return wire.Errorf(wire.Code_BAD_REQUEST, "no handler runs alarms: register one with Mux.OnAlarm")
	}
	return tx.setAlarm(&wire.TimerID{Name: name}, after, every, payload)
}

// SetAppAlarm is SetAlarm for an app.
func (tx *Tx) SetAppAlarm(name string, after, every time.Duration, payload []byte) error {
	return tx.setAlarm(appAlarm(name), after, every, payload)
}

// CancelAppAlarm removes an alarm of SetAppAlarm, if the session has it.
func (tx *Tx) CancelAppAlarm(name string) {
	_ = tx.changeAlarm(&wire.TimerChange{Id: appAlarm(name), Cancel: true})
}

func appAlarm(name string) *wire.TimerID {
	return &wire.TimerID{Kind: wire.TimerKind_TIMER_KIND_APP_ALARM, Name: name}
}

func (tx *Tx) setAlarm(id *wire.TimerID, after, every time.Duration, payload []byte) error {
	switch {
	case len(payload) > wire.ValueBytesMax:
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "%s", refusalMessage(wire.Code_VALUE_TOO_LARGE))
	case max(after, every) > wire.AlarmDelayMax:
		return wire.Errorf(wire.Code_BAD_REQUEST, "an alarm is at most ten years away, not %v", max(after, every))
	case every != 0 && every < AlarmPeriodMin:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the period of an alarm is at least %v, not %v", AlarmPeriodMin, every)
	}
	return tx.changeAlarm(&wire.TimerChange{
		Id: id, AfterUs: microseconds(after), Payload: bytes.Clone(payload), State: &wire.TimerState{EveryUs: microseconds(every), Cause: newCause()},
	})
}

func isAlarmName(name string) bool {
	return name != "" && len(name) <= wire.KeyBytesMax && utf8.ValidString(name) && !strings.HasPrefix(name, wire.ReservedPrefix)
}

func microseconds(d time.Duration) uint64 { return uint64(max(d, 0).Microseconds()) }

func (tx *Tx) changeAlarm(c *wire.TimerChange) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return errEnded
	}
	tx.alarms = append(tx.alarms, c)
	return nil
}

// CancelAlarm removes the session's alarm of that name, if there is one.
func (tx *Tx) CancelAlarm(name string) {
	if isAlarmName(name) {
		_ = tx.changeAlarm(&wire.TimerChange{Id: &wire.TimerID{Name: name}, Cancel: true})
	}
}

// findAlarm returns an alarm with the uncommitted changes of this request and its batch, or nil.
func (tx *Tx) findAlarm(id *wire.TimerID) *wire.Timer {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return nil
	}
	for _, changes := range [...][]*wire.TimerChange{tx.alarms, tx.over.alarms} {
		for _, c := range slices.Backward(changes) {
			switch {
			case !c.GetId().Equal(id):
			case c.GetCancel():
				return nil
			default:
				return &wire.Timer{Id: id, DueUs: c.GetDueUs(), Payload: c.GetPayload(), State: c.GetState(), Attempt: c.GetAttempt()}
			}
		}
	}
	return findAlarm(tx.over.act.alarms, id)
}

func findAlarm(timers []*wire.Timer, id *wire.TimerID) *wire.Timer {
	if i := slices.IndexFunc(timers, func(t *wire.Timer) bool { return t.GetId().Equal(id) }); i >= 0 {
		return timers[i]
	}
	return nil
}

// cloneState returns a copy of a timer's state that the caller may change.
func cloneState(t *wire.Timer) *wire.TimerState {
	state := &wire.TimerState{}
	proto.Merge(state, t.GetState())
	return state
}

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
	state := cloneState(a)
	r := &request{origin: FromAlarm, method: a.GetId().GetName(), seq: state.GetCause(), payload: a.GetPayload(), outcome: t.outcome}
	r.again, r.old = a.GetDueUs() < s.act.since, s.act.guard.precedesTime(a.GetDueUs(), s.act.since)
	return &batch{s: s, act: s.act, reqs: []*request{r}, source: &alarmRun{alarm: a, state: state}}
}

// soonestAlarm returns the alarm that may run first, and the time until then.
// An alarm whose changes were refused does not delay other alarms, which may
// free space. s.mu is held.
func (s *session) soonestAlarm() (first *wire.Timer, left time.Duration) {
	if len(s.act.alarms) == 0 {
		return nil, 0
	}
	now, at := s.w.cfg.Clock.Now(), s.w.cfg.LogTime()
	for _, a := range s.act.alarms {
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

// applyAlarmChanges applies the timer changes of a committed Write, as the store does.
func (a *activation) applyAlarmChanges(w *wire.Write, res *wire.Result) {
	before := a.alarms
	a.alarms = slices.Clone(before)
	if ran := w.GetTimer(); ran != nil {
		a.dropAlarm(ran.GetId())
	}
	for _, c := range w.GetTimers() {
		a.dropAlarm(c.GetId())
		if t := store.TimerAfter(c, findAlarm(before, c.GetId()), res.GetTimeUs(), res.GetPosition()); t != nil {
			a.bytes += store.TimerBytes(t)
			a.alarms = append(a.alarms, t)
		}
	}
}

func (a *activation) dropAlarm(id *wire.TimerID) {
	if i := slices.IndexFunc(a.alarms, func(t *wire.Timer) bool { return t.GetId().Equal(id) }); i >= 0 {
		a.bytes -= store.TimerBytes(a.alarms[i])
		a.alarms = slices.Delete(a.alarms, i, i+1)
	}
}
