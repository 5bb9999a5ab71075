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
	// reservedPrefix begins the names of the alarms in which the worker keeps tasks, a room's
	// members, and a pending close.
	reservedPrefix = "baton."
)

// SetAlarm makes the alarm handler run after some time, with name and payload: once, or repeatedly if
// every is not 0. It replaces the session's alarm of the same name. It fails with BAD_KEY,
// VALUE_TOO_LARGE or BAD_REQUEST.
func (tx *Tx) SetAlarm(name string, after, every time.Duration, payload []byte) error {
	switch {
	case !isAlarmName(name):
		return wire.Errorf(wire.Code_BAD_KEY, "the name of an alarm has 1 to %d bytes of UTF-8, and does not begin with %q", wire.KeyBytesMax, reservedPrefix)
	case !tx.w.app.Hooks().Alarm:
		return wire.Errorf(wire.Code_BAD_REQUEST, "no handler runs alarms: register one with Mux.OnAlarm")
	}
	return tx.setAlarm(name, after, every, payload)
}

// SetAppAlarm is SetAlarm for an app. The alarm's handler gets the name with wire.AppPrefix.
func (tx *Tx) SetAppAlarm(name string, after, every time.Duration, payload []byte) error {
	return tx.setAlarm(wire.AppPrefix+name, after, every, payload)
}

// CancelAppAlarm removes an alarm of SetAppAlarm, if the session has it.
func (tx *Tx) CancelAppAlarm(name string) {
	_ = tx.changeAlarm(&wire.AlarmChange{Name: wire.AppPrefix + name, Cancel: true})
}

func (tx *Tx) setAlarm(name string, after, every time.Duration, payload []byte) error {
	switch {
	case len(payload) > wire.ValueBytesMax:
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "%s", refusalMessage(wire.Code_VALUE_TOO_LARGE))
	case max(after, every) > wire.AlarmDelayMax:
		return wire.Errorf(wire.Code_BAD_REQUEST, "an alarm is at most ten years away, not %v", max(after, every))
	case every != 0 && every < AlarmPeriodMin:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the period of an alarm is at least %v, not %v", AlarmPeriodMin, every)
	}
	return tx.changeAlarm(&wire.AlarmChange{
		Name: name, AfterUs: microseconds(after), Payload: bytes.Clone(payload), State: encodeAlarmState(&wire.AlarmState{EveryUs: microseconds(every), Cause: newCause()}),
	})
}

func isAlarmName(name string) bool {
	return name != "" && len(name) <= wire.KeyBytesMax && utf8.ValidString(name) && !strings.HasPrefix(name, reservedPrefix)
}

func microseconds(d time.Duration) uint64 { return uint64(max(d, 0).Microseconds()) }

func (tx *Tx) changeAlarm(c *wire.AlarmChange) error {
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
		_ = tx.changeAlarm(&wire.AlarmChange{Name: name, Cancel: true})
	}
}

// findAlarm returns an alarm with the uncommitted changes of this request and its batch, or nil.
func (tx *Tx) findAlarm(name string) *wire.Alarm {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return nil
	}
	for _, changes := range [...][]*wire.AlarmChange{tx.alarms, tx.over.alarms} {
		for _, c := range slices.Backward(changes) {
			switch {
			case c.GetName() != name:
			case c.GetCancel():
				return nil
			default:
				return &wire.Alarm{Name: name, DueUs: c.GetDueUs(), Payload: c.GetPayload(), State: c.GetState(), Attempt: c.GetAttempt(), Kept: c.GetKept()}
			}
		}
	}
	return findAlarm(tx.over.act.alarms, name)
}

func findAlarm(alarms []*wire.Alarm, name string) *wire.Alarm {
	if i := slices.IndexFunc(alarms, func(a *wire.Alarm) bool { return a.GetName() == name }); i >= 0 {
		return alarms[i]
	}
	return nil
}

// encodeAlarmState cannot fail: the only text in a state has passed through truncateText.
func encodeAlarmState(state *wire.AlarmState) []byte {
	b, _ := proto.Marshal(state)
	return b
}

// decodeAlarmState cannot fail: only encodeAlarmState writes states.
func decodeAlarmState(a *wire.Alarm) *wire.AlarmState {
	state := &wire.AlarmState{}
	_ = proto.Unmarshal(a.GetState(), state)
	return state
}

// alarmTimer schedules the handler of a session's next alarm.
type alarmTimer struct {
	timer env.Timer
	// tried holds, by name, the alarms whose handlers have run but whose outcome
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
	state := decodeAlarmState(a)
	r := &request{origin: FromAlarm, method: a.GetName(), seq: state.GetCause(), payload: a.GetPayload(), outcome: t.outcome}
	r.again, r.old = a.GetDueUs() < s.act.since, s.act.guard.precedesTime(a.GetDueUs(), s.act.since)
	return &batch{s: s, act: s.act, reqs: []*request{r}, source: &alarmRun{alarm: a, state: state}}
}

// soonestAlarm returns the alarm that may run first, and the time until then.
// An alarm whose changes were refused does not delay other alarms, which may
// free space. s.mu is held.
func (s *session) soonestAlarm() (first *wire.Alarm, left time.Duration) {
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
func (w *Worker) canRunAlarm(a *wire.Alarm) bool {
	if belongsToApp(a.GetName()) {
		return w.app.Hooks().Apps
	}
	if name, _, ok := parseTaskAlarm(a.GetName()); ok {
		return w.cfg.Tasks != nil && w.cfg.Tasks.Policy("", name) != nil
	}
	return w.app.Hooks().Alarm && !strings.HasPrefix(a.GetName(), reservedPrefix)
}

// lastAttempt returns the record of an alarm's last run, or the zero value if
// the alarm has been set again since.
func (r *alarmTimer) lastAttempt(a *wire.Alarm) alarmAttempt {
	if t := r.tried[a.GetName()]; t.set == a.GetSet() {
		return t
	}
	return alarmAttempt{}
}

func (r *alarmTimer) recordAttempt(a *wire.Alarm, t alarmAttempt) {
	if r.tried == nil {
		r.tried = map[string]alarmAttempt{}
	}
	t.set = a.GetSet()
	r.tried[a.GetName()] = t
}

func alarmBytes(a *wire.Alarm) int {
	return store.AlarmBytes(a.GetName(), a.GetPayload(), a.GetState())
}

// applyAlarmChanges applies the alarm changes of a committed Write, as the store does.
func (a *activation) applyAlarmChanges(w *wire.Write, res *wire.Result) {
	before := a.alarms
	a.alarms = slices.Clone(before)
	if w.GetRan() != nil {
		a.dropAlarm(w.GetRan().GetName())
	}
	for _, c := range w.GetAlarms() {
		if a.dropAlarm(c.GetName()); c.GetCancel() {
			continue
		}
		set := &wire.Alarm{
			Name: c.GetName(), DueUs: store.AlarmDueUS(c, res.GetTimeUs()), Payload: c.GetPayload(), Set: res.GetPosition(), State: c.GetState(), Attempt: c.GetAttempt(), Kept: c.GetKept(),
		}
		if c.GetKeepPayload() {
			set.Payload = findAlarm(before, c.GetName()).GetPayload()
		}
		a.bytes += alarmBytes(set)
		a.alarms = append(a.alarms, set)
		a.closing = a.closing || c.GetName() == closeAlarm
	}
}

func (a *activation) dropAlarm(name string) {
	if i := slices.IndexFunc(a.alarms, func(x *wire.Alarm) bool { return x.GetName() == name }); i >= 0 {
		a.bytes -= alarmBytes(a.alarms[i])
		a.alarms = slices.Delete(a.alarms, i, i+1)
	}
}

// belongsToApp reports whether an app has set the alarm, or has started its task.
func belongsToApp(alarm string) bool {
	name, _, _ := parseTaskAlarm(alarm)
	return wire.IsAppTask(name) || strings.HasPrefix(alarm, wire.AppPrefix)
}
