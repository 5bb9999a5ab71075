package testengine

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker"
)

// workflows knows which tasks an advance continues: a task whose wait has timed out runs until it ends, is held or
// waits again. The worker asks for an app by a task's name, without its key, so a session's tasks of one name continue
// together. A workflows is safe for concurrent use.
type workflows struct {
	mu sync.Mutex
	// continuing has the tasks that have begun an attempt after a timeout. The value is true during an attempt.
	continuing map[namedTasks]bool
}

// namedTasks stands for the tasks of a session that have one name.
type namedTasks struct{ session, name string }

// observe follows a change of a session's row. Either row may be nil.
func (w *workflows) observe(session string, former, row *wire.SessionRow) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, was := range former.GetTimers() {
		id := was.GetId()
		if !id.IsTask() {
			continue
		}
		tasks := namedTasks{session, id.GetName()}
		hasAttempt, hasWork, hasTimedOut := false, false, false
		for _, t := range row.GetTimers() {
			if t.GetId().IsTask() && t.GetId().GetName() == id.GetName() {
				hasAttempt = hasAttempt || t.GetAttempt() != nil
				hasWork = hasWork || !isWaiting(t) && !t.KeepsFailure()
				hasTimedOut = hasTimedOut || isWaiting(was) && t.GetId().GetKey() == id.GetKey() && t.GetAttempt() != nil
			}
		}
		if _, continues := w.continuing[tasks]; hasTimedOut || continues && (hasAttempt || hasWork) {
			w.continuing[tasks] = hasAttempt
		} else {
			delete(w.continuing, tasks)
		}
	}
}

// mustContinue reports whether an advance lets the session's tasks of that name run at the log time nowUS.
func (w *workflows) mustContinue(row *wire.SessionRow, name string, nowUS uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, continues := w.continuing[namedTasks{row.GetId(), name}]
	return continues || slices.ContainsFunc(row.GetTimers(), func(t *wire.Timer) bool {
		return t.GetId().GetName() == name && isWaiting(t) && t.GetDueUs() <= nowUS
	})
}

// hasAttempts reports whether a task that continues after a timeout has an attempt.
func (w *workflows) hasAttempts() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(w.continuing)), true)
}

func isWaiting(t *wire.Timer) bool { return t.GetState().GetWaiting() != "" }

// mayRunTask reports whether a request has asked for the session's tasks of that name. row may be nil.
func (c *cluster) mayRunTask(row *wire.SessionRow, name string) bool {
	return c.gate.tasks.Load() || c.gate.workflows.Load() && c.recorder.workflows.mustContinue(row, name, c.Clock.LogTimeUS())
}

// retryHeldTasks makes each held task due at once, because the test may have deployed code that fits it.
func (c *cluster) retryHeldTasks() {
	for _, row := range c.recorder.listRows() {
		for _, t := range row.GetTimers() {
			if !t.IsHeld() {
				continue
			}
			c.startAction(&request{}, withoutReply(func(ctx context.Context) error {
				_, err := c.node.Backend.RetryFailure(
					ctx,
					row.GetId(),
					worker.Kept{Timer: t.GetId(), FailedWork: t.GetState().GetKept(), IsOfAttempt: true},
				)
				return err
			}))
			synctest.Wait()
		}
	}
}

// listFailures returns the failures that a session keeps, without the reasons of its held tasks.
func listFailures(row *wire.SessionRow) []worker.Kept {
	return slices.DeleteFunc(worker.ListKept(row), func(kept worker.Kept) bool {
		return slices.ContainsFunc(row.GetTimers(), func(t *wire.Timer) bool { return t.GetId() == kept.Timer && t.IsHeld() })
	})
}
