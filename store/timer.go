package store

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// timerEdit is the effect of a Write on one timer. old and new are nil if the timer does not exist at that point.
type timerEdit struct {
	id       *wire.TimerID
	old, new *wire.Timer
}

// planTimers returns one edit for each timer that a Write runs or changes.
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

// timerGrowth returns by how many timers, and by how many bytes, edits make a session larger.
func timerGrowth(edits []timerEdit) (count, bytes int) {
	for _, e := range edits {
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

// recordsFailureOnly reports whether a Write, whose timers grow by the given bytes, only notes in a timer that the
// timer's handler has failed. A task's result may have used up the free bytes of the timer's state.
func recordsFailureOnly(c *wire.Write, grown int) bool {
	if c.GetTimer() == nil || len(c.GetTimers()) != 1 ||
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
