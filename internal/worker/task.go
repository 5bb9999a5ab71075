package worker

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/store"
)

// A task is an alarm whose payload is the task's input. Each step sets the alarm again:
//
//	step                      the alarm is then due         by
//	a handler starts the task at once                       Tx.StartTask
//	an attempt begins         when the attempt times out    alarmRun.advanceTask
//	a checkpoint              unchanged                     Tx.applyTaskReport
//	the attempt fails         after the backoff             Tx.applyTaskReport
//	the task ends             at once, for its result       Tx.applyTaskReport, alarmRun.advanceTask
//
// The result handler then runs like the handler of any alarm. An attempt runs on the node that owned
// the session when the attempt began, and reports to the current owner by node calls. See
// store/task.go for the rules that the log enforces.

const (
	// TaskKeyBytesMax bounds the key of a task.
	TaskKeyBytesMax = 256
	// reportGrace is how long after its timeout an attempt may still report its end.
	reportGrace = 5 * time.Second
)

// TaskRunner runs the attempts of tasks beside their sessions.
type TaskRunner interface {
	// Policy returns nil if the application has no task of that name. The session matters only for
	// the task of an app.
	Policy(session, name string) *TaskPolicy
	// HasTasks reports whether the application has any task.
	HasTasks() bool
	// HasRoom reports whether another attempt may begin on this node.
	HasRoom() bool
	// Start begins an attempt that the log has recorded. It does not block.
	Start(TaskAttempt)
}

// TaskPolicy bounds a task's attempts.
type TaskPolicy struct {
	Attempts uint32        // at least 1
	Timeout  time.Duration // of each attempt
	Backoff  time.Duration // the delay after the first failure; see Backoff
}

// TaskAttempt is one run of a task.
type TaskAttempt struct {
	Session, Name, Key string
	Policy             TaskPolicy
	Traceparent        string // of the handler that started the task, or empty
	Identity           string // of the client that opened the session
	Epoch              uint64 // in which the attempt began
	Cause              uint64 // see wire.TimerState
	Number             uint32 // from 1
	Ref                *wire.AttemptRef
	Runner             *wire.Owner
	Index              uint64 // of the log entry that began the attempt
	Input, Checkpoint  []byte // must not be modified
	Outputs            uint64 // the number of outputs before Checkpoint
}

// Fence returns the attempt's fence. All attempts of a task have the same idempotency key.
func (a *TaskAttempt) Fence() Fence {
	return Fence{Session: a.Session, Epoch: a.Epoch, Client: "task " + a.Ref.GetTask().Label(), Seq: a.Cause, Identity: a.Identity}
}

// TaskProgress is the committed state of a task whose result handler has not run yet.
type TaskProgress struct {
	Attempts   uint32
	Checkpoint []byte
	Outputs    uint64 // the number of outputs before Checkpoint
}

// StartTask starts a task when this handler's Write commits. name contains no slash. It fails with
// TASK_RUNNING, BAD_KEY or VALUE_TOO_LARGE.
func (tx *Tx) StartTask(name, key string, input []byte) error {
	switch {
	case tx.w.cfg.Tasks == nil || !wire.IsAppTask(name) && tx.w.cfg.Tasks.Policy(tx.Session(), name) == nil:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the task %q is registered with another Mux than this node's", name)
	case len(key) > TaskKeyBytesMax || key != strings.ToValidUTF8(key, ""):
		return wire.Errorf(wire.Code_BAD_KEY, "the key of a task has at most %d bytes of UTF-8", TaskKeyBytesMax)
	case len(input) > wire.ValueBytesMax:
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "%s", refusalMessage(wire.Code_VALUE_TOO_LARGE))
	case tx.findAlarm(wire.TaskTimer(name, key)).KeepsFailure():
		return wire.Errorf(wire.Code_TASK_RUNNING, "the result handler of the task %q with the key %q has failed, and the result is kept: run baton session retry, or cancel the task", name, key)
	case tx.findAlarm(wire.TaskTimer(name, key)) != nil:
		return wire.Errorf(wire.Code_TASK_RUNNING, "the session already has the task %q with the key %q: wait for its result, or cancel it", name, key)
	}
	state := &wire.TimerState{Cause: newCause(), Traceparent: tx.traceparent()}
	return tx.changeAlarm(&wire.TimerChange{Id: wire.TaskTimer(name, key), Payload: bytes.Clone(input), State: state})
}

// CancelTask removes a task, and reports whether the session had it. Its result handler does not run.
func (tx *Tx) CancelTask(name, key string) bool {
	alarm := wire.TaskTimer(name, key)
	return tx.findAlarm(alarm) != nil && tx.changeAlarm(&wire.TimerChange{Id: alarm, Cancel: true}) == nil
}

// Task returns the progress of a task, and whether the session has it.
func (v *View) Task(name, key string) (TaskProgress, bool) {
	a := findAlarm(v.alarms, wire.TaskTimer(name, key))
	if v.tx != nil {
		a = v.tx.findAlarm(wire.TaskTimer(name, key))
	}
	state := a.GetState()
	return TaskProgress{Attempts: state.GetAttempts(), Checkpoint: bytes.Clone(state.GetCheckpoint()), Outputs: state.GetCheckpointOutputs()}, a != nil
}

// TaskID identifies a task within its session.
type TaskID struct{ Name, Key string }

// Tasks returns the session's tasks, in no order.
func (v *View) Tasks() (ids []TaskID) {
	add := func(id *wire.TimerID) {
		if name, key := id.GetName(), id.GetKey(); id.IsTask() && !slices.Contains(ids, TaskID{name, key}) {
			if _, exists := v.Task(name, key); exists {
				ids = append(ids, TaskID{name, key})
			}
		}
	}
	alarms := v.alarms
	if v.tx != nil {
		alarms = v.tx.over.act.alarms
		for _, c := range slices.Concat(v.tx.over.alarms, v.tx.alarms) {
			add(c.GetId())
		}
	}
	for _, a := range alarms {
		add(a.GetId())
	}
	return ids
}

// hasLostRunner reports whether a is a task whose runner's incarnation has ended, according to the
// local state machine.
func (w *Worker) hasLostRunner(a *wire.Timer) (lost bool) {
	if runner := a.GetAttempt().GetRunner(); runner != nil {
		w.cfg.View(func(st *store.Store) {
			lost = st.Index() >= a.GetSet()>>store.PositionBits && !st.Cells().IsValidCaller(runner)
		})
	}
	return lost
}

// advanceTask returns the Write that begins a task's next attempt, or that ends a task whose last
// attempt was lost. It returns nil if this node has no room or no app for the attempt: the alarm runs again.
func (run *alarmRun) advanceTask(b *batch) *wire.Write {
	w, state := b.s.w, run.state
	name, key := run.alarm.GetId().GetName(), run.alarm.GetId().GetKey()
	policy, lost := w.cfg.Tasks.Policy(b.s.id, name), run.alarm.GetAttempt() != nil
	if policy == nil {
		return nil
	}
	next := &wire.TimerChange{Id: run.alarm.GetId(), KeepPayload: true}
	write := &wire.Write{Session: b.s.id, Epoch: b.act.epoch, Owner: b.act.owner, Timers: []*wire.TimerChange{next}}
	countLoss := func(*wire.Result) {
		if lost {
			w.counters.add(TaskLost)
			w.cfg.Logger.Warn("an attempt of a task timed out, or its node was lost", "session", b.s.id, "task", name, "key", key, "runner", run.alarm.GetAttempt().GetRunner().GetWorker())
		}
	}
	failure := b.reqs[0].outcome // the log has refused the next attempt
	if lost && state.GetAttempts() >= policy.Attempts {
		failure = ErrorReply(wire.Errorf(wire.Code_TASK_LOST, "attempt %d, the last, timed out or its node was lost", state.GetAttempts()))
	}
	if failure != nil {
		state.Result, state.Checkpoint, state.CheckpointOutputs = failure, nil, 0
		next.State, run.committed = state, countLoss
		return write
	}
	if !w.cfg.Tasks.HasRoom() {
		return nil
	}
	state.Attempts++
	next.State, next.AfterUs = state, microseconds(policy.Timeout+reportGrace)
	next.Attempt = &wire.Attempt{Runner: b.act.owner, Token: wire.UniquePosition(w.router.ownCell(), run.alarm.GetSet())}
	if state.GetAttempts() > 1 {
		write.Pushes = [][]byte{topic.EncodeOutput(name, topic.Output{Key: key, Attempt: int(state.GetAttempts()), Index: state.GetCheckpointOutputs(), Discard: true})}
	}
	run.committed = func(res *wire.Result) {
		countLoss(res)
		w.cfg.Tasks.Start(TaskAttempt{
			Session: b.s.id, Name: name, Key: key, Policy: *policy, Traceparent: state.GetTraceparent(), Identity: b.act.opener, Epoch: b.act.epoch, Cause: state.GetCause(), Number: state.GetAttempts(),
			Ref: &wire.AttemptRef{Task: next.GetId(), Token: next.GetAttempt().GetToken()}, Runner: b.act.owner, Index: res.GetPosition() >> store.PositionBits,
			Input: run.alarm.GetPayload(), Checkpoint: state.GetCheckpoint(), Outputs: state.GetCheckpointOutputs(),
		})
	}
	return write
}

// applyTaskReport is the handler of wire.TaskReportMethod. It does not check the attempt: the log
// refuses the Write unless the attempt is current.
func (tx *Tx) applyTaskReport(payload []byte) error {
	report := &wire.TaskReport{}
	if err := proto.Unmarshal(payload, report); err != nil || report.GetAttempt() == nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "invalid task report")
	}
	tx.report = report.GetAttempt()
	for _, p := range report.GetPushes() {
		if err := tx.Push(p); err != nil {
			return err
		}
	}
	a := tx.findAlarm(report.GetAttempt().GetTask())
	if a == nil {
		return nil
	}
	state, next := cloneState(a), &wire.TimerChange{Id: a.GetId(), KeepPayload: true}
	switch {
	case report.GetRetryUs() != 0:
		next.AfterUs = report.GetRetryUs()
	case report.GetResult() != nil:
		state.Result, state.Checkpoint, state.CheckpointOutputs = report.GetResult(), nil, 0
	case report.GetHasCheckpoint():
		state.Checkpoint, state.CheckpointOutputs = report.GetCheckpoint(), report.GetCheckpointOutputs()
		next.DueUs, next.Attempt = a.GetDueUs(), a.GetAttempt()
	default:
		return nil
	}
	next.State = state
	return tx.changeAlarm(next)
}
