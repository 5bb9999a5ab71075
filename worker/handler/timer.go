package handler

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// SetAlarm schedules a run of the application's alarm handler, which gets the name and the payload. The parameter after
// is the delay until the first run. The parameter every is the period of a recurring alarm, or 0 for a single run.
// SetAlarm replaces the session's alarm of the same name. It fails with BAD_KEY, VALUE_TOO_LARGE or BAD_REQUEST.
func (tx *Tx) SetAlarm(name string, after, every time.Duration, payload []byte) error {
	switch {
	case !isAlarmName(name):
		return wire.Errorf(
			wire.Code_BAD_KEY,
			"the name of an alarm has 1 to %d bytes of UTF-8, and does not begin with %q",
			wire.KeyBytesMax,
			wire.ReservedPrefix,
		)
	case !tx.over.guard.Hooks().Alarm:
		return wire.Errorf(wire.Code_BAD_REQUEST, "no handler runs alarms: register one with Mux.OnAlarm")
	}
	return tx.setAlarm(&wire.TimerID{Name: name}, after, every, payload)
}

// SetAppAlarm schedules an alarm whose handler runs in an app. The name selects the app's handler, and the key
// distinguishes several alarms with the same handler. It replaces the alarm with the same name and key. The other
// parameters and the errors are as in SetAlarm.
func (tx *Tx) SetAppAlarm(name, key string, after, every time.Duration, payload []byte) error {
	if len(key) > TaskKeyBytesMax {
		return wire.Errorf(wire.Code_BAD_KEY, "the key of an alarm has at most %d bytes", TaskKeyBytesMax)
	}
	return tx.setAlarm(appAlarm(name, key), after, every, payload)
}

// CancelAppAlarm removes the alarm that SetAppAlarm has set with this name and key, if the session has it.
func (tx *Tx) CancelAppAlarm(name, key string) {
	if len(key) <= TaskKeyBytesMax {
		_ = tx.ChangeTimer(&wire.TimerChange{Id: appAlarm(name, key), Cancel: true})
	}
}

func appAlarm(name, key string) *wire.TimerID {
	return &wire.TimerID{Kind: wire.TimerKind_TIMER_KIND_APP_ALARM, Name: name, Key: key}
}

func (tx *Tx) setAlarm(id *wire.TimerID, after, every time.Duration, payload []byte) error {
	switch {
	case len(payload) > wire.ValueBytesMax:
		return ErrValueTooLarge
	case max(after, every) > wire.AlarmDelayMax:
		return wire.Errorf(wire.Code_BAD_REQUEST, "an alarm is at most ten years away, not %v", max(after, every))
	case every != 0 && every < wire.AlarmPeriodMin:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the period of an alarm is at least %v, not %v", wire.AlarmPeriodMin, every)
	}
	return tx.ChangeTimer(&wire.TimerChange{
		Id:      id,
		AfterUs: microseconds(after),
		Payload: bytes.Clone(payload),
		State:   &wire.TimerState{EveryUs: microseconds(every), Cause: NewCause()},
	})
}

func isAlarmName(name string) bool {
	return name != "" && len(name) <= wire.KeyBytesMax && utf8.ValidString(name) && !strings.HasPrefix(name, wire.ReservedPrefix)
}

func microseconds(d time.Duration) uint64 { return uint64(max(d, 0).Microseconds()) }

// ChangeTimer sets or cancels a timer of any kind. It does not check the change.
func (tx *Tx) ChangeTimer(c *wire.TimerChange) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return errEnded
	}
	tx.timers = append(tx.timers, c)
	return nil
}

// CancelAlarm removes the session's alarm of that name, if there is one.
func (tx *Tx) CancelAlarm(name string) {
	if isAlarmName(name) {
		_ = tx.ChangeTimer(&wire.TimerChange{Id: &wire.TimerID{Name: name}, Cancel: true})
	}
}

// Timer returns a timer with the uncommitted changes of this and earlier handlers, or nil.
func (tx *Tx) Timer(id *wire.TimerID) *wire.Timer {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return nil
	}
	return tx.findTimer(id)
}

// findTimer is Timer without the lock.
func (tx *Tx) findTimer(id *wire.TimerID) *wire.Timer {
	for _, changes := range [...][]*wire.TimerChange{tx.timers, tx.over.timers} {
		for _, c := range slices.Backward(changes) {
			if c.GetId().Equal(id) {
				return uncommittedTimer(tx.over.base, c)
			}
		}
	}
	return tx.over.base.Timer(id)
}

// allTimers returns all timers of the session, with the uncommitted changes of this and earlier handlers. It returns
// nil after the handler has returned.
func (tx *Tx) allTimers() []*wire.Timer {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return nil
	}
	return timersAfter(tx.over.base, slices.Concat(tx.over.timers, tx.timers))
}

// CloneState returns a copy of a timer's state that the caller may change.
func CloneState(t *wire.Timer) *wire.TimerState {
	state := &wire.TimerState{}
	proto.Merge(state, t.GetState())
	return state
}

// backoffMax bounds the delay between the attempts of an alarm or a task.
const backoffMax = 5 * time.Minute

// Backoff returns the delay before the next attempt of an alarm or task that has failed the given number of times, at
// least once. The parameter first is the delay after one failure; the delay doubles with each further failure, up to
// five minutes. A jitter of up to a quarter, derived from the session's id, is subtracted, so that sessions that fail
// together do not retry together.
func Backoff(first time.Duration, failures uint32, session string) time.Duration {
	d := first
	for i := uint32(1); i < failures && d < backoffMax; i++ {
		d *= 2
	}
	d = min(d, max(first, backoffMax))
	return d - time.Duration(xxhash.Sum64(binary.BigEndian.AppendUint32([]byte(session), failures))%uint64(d/4+1))
}
