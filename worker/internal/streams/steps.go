package streams

import (
	"cmp"
	"iter"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Step is a Write that a stream needs. Exactly one of Release, Shed, Close, Park, TrimTo and Message is set.
type Step struct {
	Timer    *wire.TimerID // has the stream's name, and its id as the key
	Identity string        // of the stream's client; set unless the step has a Message

	// Release deletes the stream's list. It is the end of the stream if that is still open.
	Release *wire.StreamEnd
	// Shed is like Release, but keeps the stream's record, from which the client learns why its messages are gone.
	Shed *wire.StreamEnd
	// Close closes the stream. Its client still gets all messages.
	Close *wire.StreamEnd
	// Park keeps the closed stream for its absent client.
	Park bool
	// TrimTo deletes the pieces up to this number.
	TrimTo uint64

	// Message is a message of the client, whose hook runs. Number is its number, and From its connection.
	Message wire.StreamPiece
	Number  uint64
	From    Conn
	// TakenHere is the number of the stream's messages before this one that had not been taken when the table learned
	// of the stream. If it is small, an earlier owner may have run the hook.
	TakenHere uint64
}

// hasMessage reports whether the hook for a message of the stream may run now.
func (s *stream) hasMessage() bool {
	return s.follower != nil && len(s.follower.inbox) > 0 && !s.isLosingList() && s.close == nil && !s.isCongested()
}

// upkeep returns the step without a hook that the stream needs, and whether there is one.
func (s *stream) upkeep() (Step, bool) {
	step := Step{Timer: s.timer.GetId(), Identity: s.record.GetIdentity()}
	switch {
	case s.release != nil:
		step.Release = s.release
	case s.mustShed:
		step.Shed = endTooSlow
	case s.close != nil:
		step.Close = s.close
	case s.needsTrim():
		step.TrimTo = s.received
	case s.isAbandoned && s.record.GetEnd() == nil:
		step.Close = endAbsent
	case s.isAbandoned && s.record.GetHookRan() && !s.record.GetParked():
		step.Park = true
	default:
		return Step{}, false
	}
	return step, true
}

// HasWork reports whether Steps or Deliver would do something, or a client is absent.
func (t *Table) HasWork() bool {
	return slices.ContainsFunc(t.streams, func(s *stream) bool {
		return s.follower == nil || s.isLosingList() || s.close != nil || s.needsTrim() || s.hasMessage() || t.hasOutput(s)
	})
}

// Steps yields the Writes that the streams need, the most urgent first: releases, sheds and closes, trims, and then one
// message of each stream in turn. The stream that has waited longest comes first. A step is yielded again until Update
// shows its effect.
//
// A hook that uses an app's memory can only be the first of its batch, and a long answer needs a trim in each batch. So
// if the last trims have come before messages, and no message was taken since, the messages come before the trims.
func (t *Table) Steps() iter.Seq[Step] {
	return func(yield func(Step) bool) {
		var ends, trims []Step
		var waiting []*stream
		for _, s := range t.streams {
			if step, ok := s.upkeep(); ok && step.TrimTo > 0 {
				trims = append(trims, step)
			} else if ok {
				ends = append(ends, step)
			}
			if s.hasMessage() {
				waiting = append(waiting, s)
			}
		}
		trimsLast := t.haveMessagesWaited
		t.haveMessagesWaited = !trimsLast && len(trims) > 0 && len(waiting) > 0
		if trimsLast {
			_ = yieldAll(ends, yield) && yieldMessages(waiting, yield) && yieldAll(trims, yield)
		} else {
			_ = yieldAll(ends, yield) && yieldAll(trims, yield) && yieldMessages(waiting, yield)
		}
	}
}

// yieldAll reports whether the callback wants more steps.
func yieldAll(steps []Step, yield func(Step) bool) bool {
	return !slices.ContainsFunc(steps, func(step Step) bool { return !yield(step) })
}

// yieldMessages yields the messages of the streams in turn, and reports whether the callback wants more steps.
func yieldMessages(waiting []*stream, yield func(Step) bool) bool {
	slices.SortStableFunc(waiting, func(a, b *stream) int { return cmp.Compare(a.turn, b.turn) })
	for i := 0; len(waiting) > 0; i++ {
		for _, s := range waiting {
			m := s.follower.inbox[i]
			step := Step{Timer: s.timer.GetId(), Message: m.piece, Number: m.number, From: s.follower.conn}
			step.TakenHere = m.number - 1 - s.takenFirst
			if !yield(step) {
				return false
			}
		}
		waiting = slices.DeleteFunc(waiting, func(s *stream) bool { return len(s.follower.inbox) == i+1 })
	}
	return true
}
