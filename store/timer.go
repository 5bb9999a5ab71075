package store

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// timerEdit is the effect of a Write on one of a session's timers, which schedule its alarms and tasks. The fields old
// and new hold the timer before and after the Write, and are nil if the timer does not exist then.
type timerEdit struct {
	id       *wire.TimerID
	old, new *wire.Timer
}

// cutsOffAttempt reports whether the edit, which is part of the Write c, ends a running attempt that has not reported its
// own end.
func (e timerEdit) cutsOffAttempt(c *wire.Write) bool {
	if e.old.GetAttempt() == nil || e.new.GetAttempt().GetToken() == e.old.GetAttempt().GetToken() {
		return false
	}
	isSameTask := e.new.GetState().GetCause() == e.old.GetState().GetCause()
	return !isSameTask || !e.id.Equal(c.GetNode().GetReport().GetTask())
}

// planTimers returns one edit for each timer that a Write sets or cancels, and for the timer whose handler has produced
// the Write, if any. That timer is removed, unless the Write sets it again.
func planTimers(tx *state.Tx, s *state.Session, c *wire.Write) (edits []timerEdit) {
	changes := c.GetTimers()
	if ran := c.GetTimer(); ran != nil {
		changes = slices.Concat([]*wire.TimerChange{{Id: ran.GetId(), Cancel: true}}, changes)
	}
	for _, change := range lastChangeOfEach(changes, func(a, b *wire.TimerChange) int { return a.GetId().Compare(b.GetId()) }) {
		old := tx.Timer(s, change.GetId())
		edits = append(edits, timerEdit{change.GetId(), old, state.TimerAfter(change, old, tx.TimeUS(), tx.Position())})
	}
	return edits
}

// timerGrowth returns by how many timers, and by how many bytes, the edits make a session larger. Both numbers may be
// negative. Retry timers do not count: the owner bounds them.
func timerGrowth(edits []timerEdit) (count, bytes int) {
	for _, e := range edits {
		if e.id.IsRetry() {
			continue
		}
		if e.new != nil {
			count++
		}
		if e.old != nil {
			count--
		}
		bytes += state.TimerBytes(e.new) - state.TimerBytes(e.old)
	}
	return count, bytes
}

// mayAddTimers reports whether a Write may add so many timers. The last quarter of a shared session's timers is kept for its
// opener, for back ends, and for guests who have few (P9).
func mayAddTimers(tx *state.Tx, s *state.Session, c *wire.Write, added int) bool {
	const few = 2 // a stream and its task
	const forAll = wire.AlarmsMax / 4 * 3
	if s.Timers()+added <= forAll {
		return true
	}
	user := wire.DecodeCallerKey(c.GetUser())
	retries, ofUser := tx.CountTimers(s, user)
	total := s.Timers() - retries + added
	if total <= forAll || total > wire.AlarmsMax || !s.Shared || user.IsZero() {
		return total <= wire.AlarmsMax
	}
	return ofUser+added <= few
}

func setsTimer(c *wire.Write) bool {
	return slices.ContainsFunc(c.GetTimers(), func(t *wire.TimerChange) bool { return !t.GetCancel() })
}

// recordsFailureOnly reports whether the Write c does nothing but note in a timer that the timer's handler has failed.
// The parameter grown is the number of bytes that c adds to the session's timers. Such a note must never be refused for
// lack of space, so the caller does not count those bytes. The note usually fits the bytes that each timer has free of
// charge, but a task's result may have used those up.
func recordsFailureOnly(c *wire.Write, grown int) bool {
	if c.GetTimer() == nil || len(c.GetTimers()) != 1 || c.GetListing() != nil ||
		len(c.GetChanges())+len(c.GetCollections())+len(c.GetPushes())+len(c.GetSends()) > 0 {
		return false
	}
	t := c.GetTimers()[0]
	return t.GetId().Equal(c.GetTimer().GetId()) && t.GetKeepPayload() && t.GetAttempt() == nil && 0 < grown &&
		grown <= state.TimerStateFreeBytes
}

func checkTimers(changes []*wire.TimerChange) wire.Code {
	if len(changes) > 2*wire.AlarmsMax {
		return wire.Code_TOO_MANY
	}
	for _, c := range changes {
		switch id := c.GetId(); {
		case id.GetName() == "" || len(id.GetName()) > wire.KeyBytesMax || len(id.GetKey()) > wire.KeyBytesMax:
			return wire.Code_BAD_KEY
		case len(c.GetPayload()) > wire.ValueBytesMax:
			return wire.Code_VALUE_TOO_LARGE
		case c.GetAfterUs() > uint64(wire.AlarmDelayMax/time.Microsecond), c.GetAttempt() != nil && c.GetAttempt().GetToken() == 0:
			return wire.Code_BAD_REQUEST
		}
	}
	return wire.Code_OK
}
