package state

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// timers holds the sessions' timers: alarms, tasks, streams, and failed messages that are kept. A timer is identified by its id
// together with the log position at which it was set. So it takes effect once: running it removes it, and setting it
// again gives it a new position.
var timers = table.Declare(&table.Table[wire.Timer]{
	ID: 22, Name: "timers", InSpace: true, Code: table.Message[wire.Timer], Charge: TimerBytes,
	Key:   func(k table.Key, t *wire.Timer) table.Key { return timerKey(k, t.GetId()) },
	Valid: func(t *wire.Timer) bool { return t.GetDueUs() != 0 },
	Rebase: func(t *wire.Timer, shift table.Shift) {
		t.DueUs, t.Set = shift.Apply(table.LogTime, t.DueUs), shift.Position
		if t.State != nil {
			t.State.ScheduledUs = shift.Apply(table.LogTime, t.State.ScheduledUs)
		}
	},
	Indexes: []*table.Index[wire.Timer]{timersByDue, tasksByRunner},
})

var (
	timersByDue = &table.Index[wire.Timer]{
		ID:       23,
		PerSpace: true,
		Key:      func(k table.Key, t *wire.Timer) table.Key { return k.Uint(t.GetDueUs()) },
	}
	tasksByRunner = &table.Index[wire.Timer]{ID: 24, Key: func(k table.Key, t *wire.Timer) table.Key {
		if t.GetAttempt() == nil {
			return nil
		}
		return k.Text(t.GetAttempt().GetRunner().GetWorker()).Uint(t.GetAttempt().GetRunner().GetIncarnation())
	}}
)

func timerKey(k table.Key, id *wire.TimerID) table.Key {
	return k.Uint(uint64(id.GetKind())).Text(id.GetName()).Tail(id.GetKey())
}

// TimerStateFreeBytes is the size up to which a timer's state, such as the record of its failures, does not count
// against the budgets. Recording a failure fits into this allowance, so it is never refused for lack of space (S9).
const TimerStateFreeBytes = 384

// TimerBytes returns the bytes that a timer counts towards wire.StateBytesMax and the disk budget, or 0 if t is nil. A
// parked stream must not take the space of a key, so it counts only in Usage.UnreadBytes. A retry timer is free,
// because a failure must be listed in a full cluster too.
func TimerBytes(t *wire.Timer) int {
	if t == nil || t.GetId().IsRetry() || t.GetState().GetStream().GetParked() {
		return 0
	}
	if t.GetState().GetStream() != nil {
		return wire.StreamRecordBytes + len(t.GetPayload())
	}
	return EntryBytes(t.GetId().GetName(), t.GetPayload()) + len(t.GetId().GetKey()) + max(0, proto.Size(t.GetState())-TimerStateFreeBytes)
}

// TimerAfter returns the timer that results from the change c, or nil if c cancels the timer. old is the timer before
// the change, or nil. nowUS and position are the log time and the log position of the Write that carries the change.
func TimerAfter(c *wire.TimerChange, old *wire.Timer, nowUS, position uint64) *wire.Timer {
	if c.GetCancel() {
		return nil
	}
	t := &wire.Timer{
		Id: c.GetId(), DueUs: cmp.Or(c.GetDueUs(), SaturatingAdd(max(nowUS, 1), c.GetAfterUs())),
		Payload: c.GetPayload(), Set: position, State: c.GetState(), Attempt: c.GetAttempt(), User: c.GetUser(),
	}
	if c.GetKeepPayload() && old != nil {
		t.Payload, t.User = old.GetPayload(), old.GetUser()
	}
	return t
}

// Timers returns the number of the session's timers.
func (s *Session) Timers() int { return s.timers }

// Timer returns a session's timer with an id, or nil.
func (r *Reader) Timer(s *Session, id *wire.TimerID) *wire.Timer {
	return timers.In(&s.Rows).Get(r, timerKey(table.NewKey(), id))
}

// SessionTimers returns the timers of a session, or nil if the session does not exist.
func (r *Reader) SessionTimers(session string) []*wire.Timer {
	s := r.Header(session)
	if s == nil {
		return nil
	}
	return r.TimersOf(s)
}

// TimersOf is SessionTimers for a session's header.
func (r *Reader) TimersOf(s *Session) []*wire.Timer { return slices.Collect(timers.In(&s.Rows).All(r)) }

// CountTimers returns the number of a session's retry timers, and that of its other timers which count for a user.
func (r *Reader) CountTimers(s *Session, user wire.CallerKey) (retries, ofUser int) {
	for t := range timers.In(&s.Rows).All(r) {
		if t.GetId().IsRetry() {
			retries++
		} else if t.Caller() == user {
			ofUser++
		}
	}
	return retries, ofUser
}

// ReplaceTimer sets the session's timer with the given id to t, or deletes that timer if t is nil. It updates the
// session's counts of timers and its first due time.
func (tx *Tx) ReplaceTimer(s *Session, id *wire.TimerID, t *wire.Timer) {
	var old *wire.Timer
	if t == nil {
		old = timers.In(&s.Rows).Delete(tx, &wire.Timer{Id: id})
	} else {
		old = timers.In(&s.Rows).Put(tx, t)
	}
	s.stateBytes += TimerBytes(t) - TimerBytes(old)
	s.timers += int(one(t != nil) - one(old != nil))
	s.attempts += int(one(t.GetAttempt() != nil) - one(old.GetAttempt() != nil))
	s.kept += int(one(t.KeepsFailure()) - one(old.KeepsFailure()))
	stream, oldStream := t.GetState().GetStream(), old.GetState().GetStream()
	s.parked += int(one(stream.GetParked()) - one(oldStream.GetParked()))
	if t.GetDueUs() != old.GetDueUs() { // each message of a stream rewrites its timer, with the same time
		tx.findFirstTimer(s)
	}
}

func (tx *Tx) findFirstTimer(s *Session) {
	key, _ := timersByDue.First(tx, timersByDue.In(&s.Rows))
	s.firstTimerUS, _ = key.CutUint()
}

// A task is a timer that the owner sets again for each step. The store enforces two rules (T1, T2): only the current
// attempt reports, and an attempt is replaced only after it has reported its end, has timed out, or has lost its runner.

// IsDue reports whether a timer's handler may run: its time has come, or it is a running task whose node's incarnation
// has ended.
func (r *Reader) IsDue(t *wire.Timer) bool {
	return t.GetDueUs() <= r.TimeUS() || t.GetAttempt() != nil && !r.IsValidCaller(OwnerOf(t.GetAttempt().GetRunner()))
}

// IsCurrentAttempt reports whether ref names the running attempt of a session's task.
func (r *Reader) IsCurrentAttempt(session string, ref *wire.AttemptRef) bool {
	s := r.Header(session)
	if s == nil {
		return false
	}
	attempt := r.Timer(s, ref.GetTask()).GetAttempt()
	return attempt != nil && attempt.GetToken() == ref.GetToken()
}

// LostTasks returns the sorted ids of the owner's sessions that have a task that was running on a node whose
// incarnation has ended.
func (r *Reader) LostTasks(o *wire.Owner) (ids []string) {
	var from table.Key
	for {
		key, ok := tasksByRunner.First(r, table.Range{From: from})
		if !ok {
			slices.Sort(ids)
			return slices.Compact(ids)
		}
		var runner Owner
		runner.Worker, key = key.CutText()
		runner.Incarnation, _ = key.CutUint()
		prefix := table.NewKey().Text(runner.Worker).Uint(runner.Incarnation)
		// Skip to the next runner. In the index the prefix is followed by the number of a space, which begins below
		// 0xff.
		from = append(prefix, 0xff)
		if r.IsValidCaller(runner) {
			continue
		}
		for _, id := range tasksByRunner.Scan(r, table.Range{Prefix: prefix}) {
			if r.ownsSession(OwnerOf(o), id) {
				ids = append(ids, id)
			}
		}
	}
}
