package worker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// This file has what happens to due work whose handler this node's build lacks, as after a rollback. The work waits, as
// handler.Absences says. Then a task that has not ended is held, and any other work is kept as a failure. No failure hook
// is called, because a hook that does not know the work would return without handling it, and the work would be lost.

const (
	// absenceRenewal is how often waiting work renews its record in handler.Absences.
	absenceRenewal = 5 * time.Second
	// missingCodeBackoff is the pause before a task that is held for lack of code is tried again. It doubles with each
	// try, as handler.Backoff says.
	missingCodeBackoff = time.Second
)

// lacksHandler reports whether a timer needs a handler of the node's own build, and this build does not have it.
func (w *Worker) lacksHandler(t *wire.Timer) bool {
	return t.GetId().IsWork() && !t.GetId().BelongsToApp() && !w.canRunAlarm(t)
}

// awaitsHandler reports whether a due timer must still wait for a handler that this build lacks. If so, it sets the
// actor's timer for the next check. s.mu is held.
func (s *session) awaitsHandler(t *wire.Timer) bool {
	w := s.w
	if !w.lacksHandler(t) || t.AwaitsCode() || spansRestore(t) {
		return false
	}
	a := handler.Absence{Session: s.id, Description: describeHandler(t.GetId())}
	if w.isDeploying() {
		w.absences.Restart(a)
	}
	if w.absences.NoteWait(a, w.cfg.Clock.Now(), w.cfg.Logger) {
		return false
	}
	s.wakeAfter(absenceRenewal)
	return true
}

var errAwaitsBuild error = handler.NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the work waits for a build that can read its input")}

// awaitsReadingBuild reports whether a message or a task's result that this build cannot read must still wait for another
// build. A deploy does not prolong that wait, because a message delays those behind it.
func (w *Worker) awaitsReadingBuild(session string, r *request) bool {
	a := handler.Absence{Session: session}
	switch r.origin {
	case handler.FromMessage:
		a.Description = fmt.Sprintf("some fields of the message %q", r.method)
	case handler.FromTaskResult:
		a.Description = fmt.Sprintf("some fields of the result of the task %q", r.method)
	default:
		return false
	}
	return !w.absences.NoteWait(a, w.cfg.Clock.Now(), w.cfg.Logger)
}

// isDeploying reports whether the nodes have different versions. No work fails for a missing handler meanwhile,
// however long the deploy takes.
func (w *Worker) isDeploying() (is bool) {
	w.cfg.View(func(st *state.Reader) {
		own := st.Worker(w.cfg.ID).GetVersion()
		is = slices.ContainsFunc(st.Workers(), func(other *wire.WorkerRow) bool { return other.GetVersion() != own })
	})
	return is
}

// describeHandler names the handler of a timer for operators. All alarms of a build have one handler, and their names
// may have users' data, so no alarm is named.
func describeHandler(id *wire.TimerID) string {
	switch {
	case id.IsTask():
		return fmt.Sprintf("the task %q", id.GetName())
	case id.IsStream():
		return fmt.Sprintf("the stream %q", id.GetName())
	}
	return "alarms"
}

// MissingHandlers returns sorted descriptions, for operators, of the handlers for which work waits because this node's
// build lacks them.
func (w *Worker) MissingHandlers() []string {
	return slices.Sorted(maps.Keys(w.absences.Examples(w.cfg.Clock.Now())))
}

func missingHandlerReply(id *wire.TimerID) *wire.Reply {
	message := "the node's build has no handler for " + describeHandler(id)
	return &wire.Reply{Code: wire.Code_UNKNOWN_METHOD, Message: wire.Clip(message, failureBytesMax)}
}

// holdForCode returns the Write that holds a task which this build lacks, or that sets the next try of such a task. The
// task keeps its input, its checkpoint, its steps and its wait, so a build that has the task continues it.
func (run *alarmRun) holdForCode(s *session) *wire.Write {
	w, state, id := s.w, run.state, run.alarm.GetId()
	if run.alarm.AwaitsCode() {
		state.Kept.Later++
	} else {
		state.Kept = &wire.FailedWork{Cause: state.GetCause(), Error: missingHandlerReply(id), WallUs: w.cfg.Wall().UnixMicro()}
		run.committed = func(*wire.Result) {
			w.cfg.Logger.Error("a task is held: deploy a build that has it", "session", s.id, "task", id.GetName(), "key", id.GetKey())
		}
	}
	pause := handler.Backoff(missingCodeBackoff, uint32(state.Kept.Later)+1, s.id)
	return &wire.Write{Timers: []*wire.TimerChange{setAlarmAgain(id, state, microseconds(pause))}}
}

// keepForCode returns the Write that keeps an alarm, a task's result or a close hook as a failure, because this build
// lacks its handler.
func (run *alarmRun) keepForCode(b *batch, r *request) (*wire.Write, error) {
	run.state.Failure = cmp.Or(run.state.GetFailure(), missingHandlerReply(run.alarm.GetId()))
	r.outcome = handler.ErrorReply(handler.ErrNoFailureHook)
	return run.runHandler(b, r)
}
