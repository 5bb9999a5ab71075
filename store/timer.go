package store

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// A timer's id and the position at which it was set identify it, so that it takes effect once: running it removes
// it, and setting it again gives it a new position. A row's timers are immutable, and results share them.

// TimerStateFreeBytes of a timer's state are not charged. Recording a failure may add as many, and is never
// refused for lack of space (S9); see recordsFailureOnly.
const TimerStateFreeBytes = 384

// TimerBytes returns the bytes that a timer counts towards wire.StateBytesMax and the byte budget, or 0 if t is nil.
func TimerBytes(t *wire.Timer) int {
	if t == nil {
		return 0
	}
	return EntryBytes(t.GetId().GetName(), t.GetPayload()) + len(t.GetId().GetKey()) + max(0, proto.Size(t.GetState())-TimerStateFreeBytes)
}

// TimerAfter returns the timer that the change c sets in a Write at a log time and position, or nil if c cancels it.
// old is the timer before that Write, or nil.
func TimerAfter(c *wire.TimerChange, old *wire.Timer, nowUS, position uint64) *wire.Timer {
	if c.GetCancel() {
		return nil
	}
	t := &wire.Timer{
		Id: c.GetId(), DueUs: cmp.Or(c.GetDueUs(), saturatingAdd(max(nowUS, 1), c.GetAfterUs())),
		Payload: c.GetPayload(), Set: position, State: c.GetState(), Attempt: c.GetAttempt(),
	}
	if c.GetKeepPayload() && old != nil {
		t.Payload = old.GetPayload()
	}
	return t
}

func (r *row) findTimer(id *wire.TimerID) (int, bool) {
	return slices.BinarySearchFunc(r.timers, id, func(t *wire.Timer, id *wire.TimerID) int { return t.GetId().Compare(id) })
}

// timer returns the timer with an id, or nil.
func (r *row) timer(id *wire.TimerID) *wire.Timer {
	if i, ok := r.findTimer(id); ok {
		return r.timers[i]
	}
	return nil
}

// DueAlwaysUS is the due time of a session that has members or is closing. Every owner activates such a session.
const DueAlwaysUS = 1

// dueUS returns the log time from which the session's owner has work without a client, or 0 if it has none.
func (r *row) dueUS() uint64 {
	switch {
	case r.closing || len(r.members) > 0:
		return DueAlwaysUS
	case len(r.timers) == 0:
		return 0
	}
	return slices.MinFunc(r.timers, func(a, b *wire.Timer) int { return cmp.Compare(a.GetDueUs(), b.GetDueUs()) }).GetDueUs()
}

// replaceTimer replaces the timer with an id, if there is one, by t, unless t is nil.
func (r *row) replaceTimer(id *wire.TimerID, t *wire.Timer) {
	i, ok := r.findTimer(id)
	if ok {
		r.stateBytes -= TimerBytes(r.timers[i])
		r.releaseBytes(TimerBytes(r.timers[i]))
		r.replacePartHash(hashPart(tagTimer, r, r.timers[i]), 0)
		r.timers = slices.Delete(r.timers, i, i+1)
	}
	if t != nil {
		r.stateBytes += TimerBytes(t)
		r.chargeBytes(TimerBytes(t))
		r.replacePartHash(0, hashPart(tagTimer, r, t))
		r.timers = slices.Insert(r.timers, i, t)
	}
}

// timerEdit is the effect of a Write on one timer. old and new are nil if the timer does not exist at that point.
type timerEdit struct {
	id       *wire.TimerID
	old, new *wire.Timer
}

// planTimers returns one edit for each timer that a Write runs or changes.
func (s *Store) planTimers(r *row, c *wire.Write) (edits []timerEdit) {
	changes := c.GetTimers()
	if ran := c.GetTimer(); ran != nil {
		changes = slices.Concat([]*wire.TimerChange{{Id: ran.GetId(), Cancel: true}}, changes)
	}
	for _, change := range lastChangeOfEach(changes, func(a, b *wire.TimerChange) int { return a.GetId().Compare(b.GetId()) }) {
		old := r.timer(change.GetId())
		edits = append(edits, timerEdit{change.GetId(), old, TimerAfter(change, old, s.timeUS, s.position)})
	}
	return edits
}

// timerGrowth returns by how many timers, and by how many bytes, edits make a row larger.
func timerGrowth(edits []timerEdit) (count, bytes int) {
	for _, e := range edits {
		count += asInt(e.new != nil) - asInt(e.old != nil)
		bytes += TimerBytes(e.new) - TimerBytes(e.old)
	}
	return count, bytes
}

// recordsFailureOnly reports whether a Write, whose timers grow by the given bytes, only notes in a timer that the
// timer's handler has failed. A task's result may have used up the free bytes of the timer's state.
func recordsFailureOnly(c *wire.Write, grown int) bool {
	if c.GetTimer() == nil || len(c.GetTimers()) != 1 || len(c.GetChanges())+len(c.GetPushes())+len(c.GetSends()) > 0 {
		return false
	}
	t := c.GetTimers()[0]
	return t.GetId().Equal(c.GetTimer().GetId()) && t.GetKeepPayload() && t.GetAttempt() == nil && 0 < grown && grown <= TimerStateFreeBytes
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

// applyTimerWrite applies the outcome of a timer's handler, at most once. A repeated
// or delayed command finds the timer removed, or set again at another position.
func (s *Store) applyTimerWrite(r *row, c *wire.Write, res *wire.Result) {
	switch t := r.timer(c.GetTimer().GetId()); {
	case t == nil || t.GetSet() != c.GetTimer().GetSet():
		res.Duplicate = true
	case !s.isDue(t): // the owner only estimates log time
		res.Code, res.TimeUs = wire.Code_RETRY, s.timeUS
	default:
		s.applyUnattendedWrite(r, c, res)
	}
}

func (r *row) loadTimers(list []*wire.Timer) error {
	for i, t := range list {
		if t.GetId().GetName() == "" || i > 0 && t.GetId().Compare(list[i-1].GetId()) <= 0 || len(list) > wire.AlarmsMax {
			return errContentf("timers out of order, or too many")
		}
		r.replaceTimer(t.GetId(), t)
	}
	return nil
}

// DueSessions returns the ids of an owner's sessions whose Summary.DueUS lies between two log
// times, inclusive, the most urgent first.
func (s *Store) DueSessions(o *wire.Owner, fromUS, untilUS uint64) (ids []string) {
	g := s.byOwner[ownerOf(o)]
	if g == nil {
		return nil
	}
	g.alarms.Ascend(deadline{us: fromUS}, func(d deadline) bool {
		if d.us <= untilUS {
			ids = append(ids, d.id)
		}
		return d.us <= untilUS
	})
	return ids
}
