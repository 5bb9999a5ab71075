package streams

import (
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The messages for a client count as items of the session, so a stream cannot go on in a session that is full. A task
// waits for space without a time limit, so its streams fail after SpaceWait, and their clients learn why.

// SpaceWait is how long the log may refuse the Writes for a stream because a quota, a budget or the session is full.
const SpaceWait = 30 * time.Second

// taskID identifies a task within its session.
type taskID struct{ name, key string }

func idOfTask(id *wire.TimerID) taskID { return taskID{id.GetName(), id.GetKey()} }

// NoteTaskRefused records that the log has refused a Write of a task for lack of space. If no Write of that task has
// taken effect for SpaceWait, it marks the task's streams as failed with the refusal, and reports whether there are any.
func (t *Table) NoteTaskRefused(task *wire.Timer, w *wire.Write, refusal *wire.Error, now time.Duration) (hasFailed bool) {
	if t.IsEmpty() {
		return false
	}
	id := idOfTask(task.GetId())
	if _, isWaiting := t.refusedSince[id]; !isWaiting {
		t.refusedSince[id] = now
	}
	if now-t.refusedSince[id] < SpaceWait {
		return false
	}
	for _, s := range t.streams {
		if s.record.GetEnd() == nil && (s.isSentTo(w) || task.FeedsStream(s.id)) {
			s.noSpace = &wire.StreamEnd{Reason: wire.StreamEnd_REASON_FAILED, Code: refusal.Code, Message: refusal.Message}
			s.close = s.noSpace
			hasFailed = true
		}
	}
	return hasFailed
}

// NoteTaskCommitted records that a Write of a task has taken effect.
func (t *Table) NoteTaskCommitted(task *wire.TimerID) { delete(t.refusedSince, idOfTask(task)) }

// forgetEndedTasks drops the waits of the tasks that are not among the session's timers.
func (t *Table) forgetEndedTasks(timers []*wire.Timer) {
	maps.DeleteFunc(t.refusedSince, func(id taskID, _ time.Duration) bool {
		return !slices.ContainsFunc(timers, func(timer *wire.Timer) bool { return timer.GetId().IsTask() && idOfTask(timer.GetId()) == id })
	})
}

func (s *stream) isSentTo(w *wire.Write) bool {
	return slices.ContainsFunc(w.GetCollections(), func(c *wire.CollectionChange) bool { return c.GetName() == s.listName })
}
