package wire

import (
	"bytes"
	"cmp"
	"strings"
)

// TaskTimer returns the id of the timer that holds a task.
func TaskTimer(name, key string) *TimerID {
	return &TimerID{Kind: TimerKind_TIMER_KIND_TASK, Name: name, Key: key}
}

// The names of retry timers.
const (
	RetryOfMessage = "message" // the key is the sender
	RetryOfReturn  = "return"  // for all messages that have returned to the session
	RetryOfExpiry  = "expiry"
	RetryOfLeave   = "leave" // the key is the member
)

// RetryTimer returns the id of the timer that counts the failures of work which is stored elsewhere: in the session's inbox,
// or among its members. That work runs only when the timer is due.
func RetryTimer(name, key string) *TimerID {
	return &TimerID{Kind: TimerKind_TIMER_KIND_RETRY, Name: name, Key: key}
}

// RetryTimer returns the id of the timer that exists while the message's handler fails. Messages with the same timer take
// effect in order.
func (m *Message) RetryTimer() *TimerID {
	switch {
	case m.GetExpiresUs() != 0:
		return RetryTimer(RetryOfExpiry, "")
	case m.GetFailure() != Code_OK:
		return RetryTimer(RetryOfReturn, "")
	}
	return RetryTimer(RetryOfMessage, m.GetFrom())
}

// IsDiscarded reports whether the message has failed because an operator has discarded it.
func (m *Message) IsDiscarded() bool { return m.GetFailure() == Code_CANCELLED }

// IsRetry reports whether the id is a result of RetryTimer.
func (id *TimerID) IsRetry() bool { return id.GetKind() == TimerKind_TIMER_KIND_RETRY }

// Compare orders ids by kind, name and key, like cmp.Compare.
func (id *TimerID) Compare(other *TimerID) int {
	return cmp.Or(
		cmp.Compare(id.GetKind(), other.GetKind()),
		strings.Compare(id.GetName(), other.GetName()),
		strings.Compare(id.GetKey(), other.GetKey()),
	)
}

// Equal reports whether two ids name the same timer.
func (id *TimerID) Equal(other *TimerID) bool { return id.Compare(other) == 0 }

// IsTask reports whether the timer holds a task.
func (id *TimerID) IsTask() bool { return id.GetKind() == TimerKind_TIMER_KIND_TASK }

// IsStream reports whether the timer holds a stream.
func (id *TimerID) IsStream() bool {
	return id.GetKind() == TimerKind_TIMER_KIND_STREAM || id.GetKind() == TimerKind_TIMER_KIND_APP_STREAM
}

// IsWork reports whether the timer holds an alarm, a task or a stream.
func (id *TimerID) IsWork() bool {
	return id.GetKind() == TimerKind_TIMER_KIND_ALARM || id.GetKind() == TimerKind_TIMER_KIND_APP_ALARM || id.IsTask() || id.IsStream()
}

// BelongsToApp reports whether an app runs the timer's handlers.
func (id *TimerID) BelongsToApp() bool {
	switch id.GetKind() {
	case TimerKind_TIMER_KIND_APP_ALARM, TimerKind_TIMER_KIND_APP_STREAM:
		return true
	}
	return id.IsTask() && IsAppTask(id.GetName())
}

// ReservedPrefix begins the labels of all timers but the alarms of nodes. Those must not use it, so that labels are unique.
const ReservedPrefix = "baton."

// Label returns the name under which operators and the failure hook know the timer.
func (id *TimerID) Label() string {
	switch id.GetKind() {
	case TimerKind_TIMER_KIND_APP_ALARM:
		if id.GetKey() != "" {
			return AppPrefix + id.GetName() + "/" + id.GetKey()
		}
		return AppPrefix + id.GetName()
	case TimerKind_TIMER_KIND_TASK:
		return ReservedPrefix + "task/" + id.GetName() + "/" + id.GetKey()
	case TimerKind_TIMER_KIND_STREAM, TimerKind_TIMER_KIND_APP_STREAM:
		return ReservedPrefix + "stream/" + id.GetName() + "/" + id.GetKey()
	case TimerKind_TIMER_KIND_RETURNED:
		return ReservedPrefix + "returned/" + id.GetName()
	case TimerKind_TIMER_KIND_RETRY:
		return ReservedPrefix + "retry/" + id.GetName() + "/" + id.GetKey()
	}
	return id.GetName()
}

// ParseTimerLabel returns an id that has a label, or nil if there is none. name is the id's name, and may be empty unless
// that has a slash. A label does not tell whether a stream belongs to an app.
func ParseTimerLabel(label, name string) *TimerID {
	if !strings.HasPrefix(label, ReservedPrefix) {
		return &TimerID{Name: label}
	}
	_, rest, _ := strings.Cut(label, "/")
	if name == "" {
		name, _, _ = strings.Cut(rest, "/")
	}
	for _, kind := range []TimerKind{
		TimerKind_TIMER_KIND_APP_ALARM, TimerKind_TIMER_KIND_TASK, TimerKind_TIMER_KIND_STREAM, TimerKind_TIMER_KIND_RETURNED,
		TimerKind_TIMER_KIND_RETRY,
	} {
		if id := (&TimerID{Kind: kind, Name: name, Key: rest[min(len(name)+1, len(rest)):]}); id.Label() == label {
			return id
		}
	}
	return nil
}

// KeepsFailure reports whether the timer is listed as failed work.
func (t *Timer) KeepsFailure() bool { return t.GetState().GetKept() != nil }

// FirstDueUS returns the log time for which the timer's work was due before its failures.
func (t *Timer) FirstDueUS() uint64 { return cmp.Or(t.GetState().GetScheduledUs(), t.GetDueUs()) }

// IsAppAlarm reports whether the timer has an alarm of an app.
func (t *Timer) IsAppAlarm() bool { return t.GetId().GetKind() == TimerKind_TIMER_KIND_APP_ALARM }

// MayRunEarly reports whether the timer has an app's alarm that only pauses after a failure, so that new code may try it at once.
func (t *Timer) MayRunEarly() bool { return t.IsAppAlarm() && t.PausesAfterFailure() }

// PausesAfterFailure reports whether the timer has an alarm, of an app or of Go, that has failed and will run again by itself.
func (t *Timer) PausesAfterFailure() bool {
	isAlarm := t.IsAppAlarm() || t.GetId().GetKind() == TimerKind_TIMER_KIND_ALARM
	return isAlarm && t.GetState().GetFailures() > 0 && !t.GetState().GetKept().GetNeedsRetry()
}

// AlarmName returns the name of an alarm without its key. In Go, the key is the part of the name after the first slash.
func (id *TimerID) AlarmName() string {
	name, _, _ := strings.Cut(id.GetName(), "/")
	return name
}

// HasNameOf reports whether two alarms differ at most in their keys.
func (id *TimerID) HasNameOf(other *TimerID) bool {
	return id.GetKind() == other.GetKind() && id.AlarmName() == other.AlarmName()
}

// NextOccurrence returns the state and the time of a recurring alarm's first occurrence after nowUS. The occurrence s was
// due at scheduledUS. The alarm keeps its phase, and skips the periods that have passed.
//
// The cause counts the periods. So an occurrence has the same idempotency key when a restore repeats it.
func (s *TimerState) NextOccurrence(scheduledUS, nowUS uint64) (next *TimerState, dueUS uint64) {
	every := s.GetEveryUs()
	periods := (nowUS-min(nowUS, scheduledUS))/every + 1
	next = &TimerState{EveryUs: every, Cause: s.GetCause() + periods}
	if s.KeepsEarlierOccurrence() {
		next.Kept = s.GetKept()
	}
	return next, scheduledUS + periods*every
}

// KeepsEarlierOccurrence reports whether a recurring alarm has gone on after its listed failure, as it did in release 0.5.
func (s *TimerState) KeepsEarlierOccurrence() bool {
	return s.GetEveryUs() != 0 && s.GetKept() != nil && s.GetKept().GetCause() != s.GetCause()
}

// FeedsStream reports whether the timer has a task with the id of a stream in its key or in its input.
func (t *Timer) FeedsStream(id string) bool {
	return t.GetId().IsTask() && (strings.Contains(t.GetId().GetKey(), id) || bytes.Contains(t.GetPayload(), []byte(id)))
}

// AwaitsCode reports whether the timer has a task that is held because no code has the task.
func (t *Timer) AwaitsCode() bool {
	return t.IsHeld() && t.GetState().GetKept().GetError().GetCode() == Code_UNKNOWN_METHOD
}

// IsInWait reports whether the timer has a task with a wait or a sleep whose deadline is the timer's due time. The wait
// of a held task has timed out, but no code could act on that.
func (t *Timer) IsInWait() bool { return t.GetState().GetWaiting() != "" && !t.IsHeld() }
