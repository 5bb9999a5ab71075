package store

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// listBegunTasks makes a dead letter of each task that has begun in a session that is about to end, because the task may have
// had an effect elsewhere, of which no other record stays (P12). The letter has the task's idempotency key, and none of its
// data. reporter is as for returnMessage.
func listBegunTasks(tx *state.Tx, s *state.Session, reporter string, why wire.Code) {
	if !tx.IsFinal(7) {
		return
	}
	for _, t := range tx.TimersOf(s) {
		if !hasBegun(s, t) {
			continue
		}
		m := &wire.Message{
			From: s.ID, FromEpoch: s.FirstEpoch, To: s.ID, Method: t.GetId().GetName(), Failure: why,
			User:    cmp.Or(t.Caller(), s.Opener()).Encode(),
			TaskKey: wire.IdempotencyKey(s.ID, wire.ClientOfTask(t.GetId()), t.GetState().GetCause()),
		}
		numberMessage(tx, m)
		keepDeadLetter(tx, reporter, m)
	}
}

// hasBegun reports whether a timer has a task of which an attempt has begun.
func hasBegun(s *state.Session, t *wire.Timer) bool {
	id, progress := t.GetId(), t.GetState()
	hasTrace := t.GetAttempt() != nil || progress.GetAttempts() > 0 || progress.GetResult() != nil || len(progress.GetCheckpoint()) > 0
	return id.IsTask() && (hasTrace || progress.GetWaiting() != "" || s.Collection(wire.Journal(id.GetName(), id.GetKey())) != nil)
}
