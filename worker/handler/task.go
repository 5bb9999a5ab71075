package handler

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// TaskKeyBytesMax bounds the key of a task.
const TaskKeyBytesMax = 256

// ReportGrace is how long the owner waits beyond the timeout of a task's attempt, for a report of the attempt's end,
// before it counts the attempt as lost.
const ReportGrace = 5 * time.Second

// TaskRunner runs tasks: slow work of the application that runs outside the session's actor, so that the session's
// calls can go on.
type TaskRunner interface {
	// Policy returns the limits for the attempts of a task. It fails with UNKNOWN_METHOD if the code has no task of that name,
	// and with NO_APP while the session's app is away.
	Policy(session, name string) (TaskPolicy, error)
	// HasTask reports whether the node's own application has a task of that name.
	HasTask(name string) bool
	// HasTasks reports whether the application has any task.
	HasTasks() bool
	// IsDraining reports whether no attempt may begin, because this node is about to stop.
	IsDraining() bool
	// Start begins an attempt that the log has recorded, and calls done when that has ended. It does not block.
	Start(attempt TaskAttempt, done func())
	// CheckAttempts cancels, shortly afterwards, those attempts of a session that the local replica shows as ended. An empty
	// id stands for all sessions. It does not block.
	CheckAttempts(session string)
}

// TaskPolicy bounds a task's attempts.
type TaskPolicy struct {
	Attempts uint32        // the limit for a task without steps, or 0
	Timeout  time.Duration // the time limit of each attempt
	Backoff  time.Duration // the delay after the first failure, which then doubles; see the function Backoff
	// DoneAttempts, if not 0, is the number of failures after which the result goes to the failure hook.
	DoneAttempts uint32
	LacksDone    bool // the task has no result handler
}

// ListedAfter is the number of failures after which work is listed as failed.
const ListedAfter = 5

// IsLast reports whether a task without steps has no attempt left after it has used so many.
func (p TaskPolicy) IsLast(used uint32) bool { return p.Attempts != 0 && used >= p.Attempts }

// TaskAttempt is one run of a task.
type TaskAttempt struct {
	Session, Name, Key string
	Policy             TaskPolicy
	Traceparent        string           // the trace context of the handler that started the task, or empty
	Identity           string           // the identity of the client that opened the session
	Epoch              uint64           // the session's epoch when the attempt began
	Cause              uint64           // the same in all attempts; determines the task's idempotency key
	Number             uint32           // 1 for the first attempt of the task, and of each step
	Losses             *wire.TaskLosses // the earlier attempts whose app was lost; may be nil
	Earlier            uint32           // see wire.TimerState.EarlierFailures
	Ref                *wire.AttemptRef
	Runner             *wire.Owner
	Index              uint64 // the index of the log entry that began the attempt
	Input, Checkpoint  []byte // must not be modified
	Outputs            uint64 // how many outputs the task had emitted when it saved Checkpoint
	HasJournal         bool
	HasSteps           bool             // an earlier attempt has begun a step or a wait
	Hold               *wire.FailedWork // why the task is held, or nil
	NotePayload        func(bytes int)  // if set, counts a large report or call as the attempt's memory
}

// Fence returns the fencing token and the idempotency key that the attempt passes to other systems. All attempts of a
// task have the same idempotency key.
func (a *TaskAttempt) Fence() Fence {
	return Fence{Session: a.Session, Epoch: a.Epoch, Client: wire.ClientOfTask(a.Ref.GetTask()), Seq: a.Cause, Identity: a.Identity}
}

// TaskProgress is the committed state of a task whose result handler has not run yet.
type TaskProgress struct {
	Attempts   uint32
	Checkpoint []byte
	Outputs    uint64 // how many outputs the task had emitted when it saved Checkpoint
}

// StartTask starts the task with the given name when this handler's Write commits. The name must contain no slash. The
// key distinguishes tasks of the same name within the session. StartTask fails with TASK_RUNNING if the session already
// has that task, and with BAD_REQUEST, BAD_KEY or VALUE_TOO_LARGE for an unknown name, an invalid key or too large an
// input.
//
// A task that has started itself again after an error, and still pauses, is replaced if the input is the same. So a
// caller need not wait for that pause, and no input is lost.
func (tx *Tx) StartTask(name, key string, input []byte) error {
	switch former := tx.Timer(wire.TaskTimer(name, key)); {
	case tx.over.guard.Tasks == nil || !wire.IsAppTask(name) && !tx.over.guard.Tasks.HasTask(name):
		return wire.Errorf(wire.Code_BAD_REQUEST, "the task %q is registered with another Mux than this node's", name)
	case len(key) > TaskKeyBytesMax || key != strings.ToValidUTF8(key, ""):
		return wire.Errorf(wire.Code_BAD_KEY, "the key of a task has at most %d bytes of UTF-8", TaskKeyBytesMax)
	case len(input) > wire.ValueBytesMax:
		return ErrValueTooLarge
	case former.KeepsResult():
		return wire.Errorf(
			wire.Code_TASK_RUNNING,
			"the result handler of the task %q with the key %q has failed, and the result is kept: see baton session show, or cancel the task",
			name,
			key,
		)
	case former.GetState().GetAwaitsRestart() && bytes.Equal(former.GetPayload(), input):
	case former != nil:
		return wire.Errorf(
			wire.Code_TASK_RUNNING,
			"the session already has the task %q with the key %q: wait for its result, or cancel it",
			name,
			key,
		)
	}
	if err := tx.Clear(wire.Journal(name, key)); err != nil { // this handler may have ended a former task of that name
		return err
	}
	state := &wire.TimerState{Cause: tx.req.causeOfTask(input), Traceparent: tx.req.Caller.Traceparent()}
	return tx.ChangeTimer(&wire.TimerChange{Id: wire.TaskTimer(name, key), Payload: bytes.Clone(input), State: state})
}

// CancelTask removes a task, and reports whether the session had it. Its result handler does not run.
func (tx *Tx) CancelTask(name, key string) bool {
	alarm := wire.TaskTimer(name, key)
	return tx.Timer(alarm) != nil && tx.ChangeTimer(&wire.TimerChange{Id: alarm, Cancel: true}) == nil
}

// Task returns the progress of a task, and whether the session has it.
func (v *View) Task(name, key string) (TaskProgress, bool) {
	v.recorded.add(recordedRead{kind: readOfTask, collection: name, key: key})
	a := v.timer(wire.TaskTimer(name, key))
	state := a.GetState()
	return TaskProgress{
		Attempts:   state.GetAttempts(),
		Checkpoint: bytes.Clone(state.GetCheckpoint()),
		Outputs:    state.GetCheckpointOutputs(),
	}, a != nil
}

// TaskID identifies a task within its session.
type TaskID struct{ Name, Key string }

// Tasks returns the session's tasks, in no order.
func (v *View) Tasks() (ids []TaskID) {
	v.recorded.add(recordedRead{kind: readOfTaskList})
	var timers iter.Seq[*wire.Timer]
	if v.tx != nil {
		timers = slices.Values(v.tx.allTimers())
	} else {
		timers = v.state.Timers()
	}
	for t := range timers {
		if id := t.GetId(); id.IsTask() {
			ids = append(ids, TaskID{id.GetName(), id.GetKey()})
		}
	}
	return ids
}

// ApplyTaskReport records in the transaction what an attempt of a task has reported: outputs, a checkpoint, steps,
// messages for streams, the time of a retry, or the result. It does not check that the attempt is still the task's
// current attempt, because the store refuses the Write otherwise.
func (tx *Tx) ApplyTaskReport(report *wire.TaskReport) (*wire.TaskReceipt, error) {
	if err := tx.addOutputs(report.GetAttempt().GetTask(), report.GetPushes()); err != nil {
		return nil, err
	}
	receipt := tx.applyStreamSends(report.GetStreamSends())
	t := tx.Timer(report.GetAttempt().GetTask())
	if t == nil {
		return receipt, nil
	}
	state := CloneState(t)
	next := &wire.TimerChange{Id: t.GetId(), KeepPayload: true, State: state}
	// The report of a failed attempt has a new hold if the task stays listed.
	endsStep := report.GetResult() != nil || report.GetSteps().GetAdvances() || report.GetRetryUs() != 0
	if !report.GetPostponed() && (endsStep || !state.GetKept().GetPastReplay()) {
		state.Kept = nil // a held task has gone on
	}
	switch {
	case report.GetRetryUs() != 0:
		next.AfterUs, state.Losses = report.GetRetryUs(), cmp.Or(report.GetLosses(), state.GetLosses())
		if report.GetPostponed() {
			state.Attempts--
		}
	case report.GetResult() != nil:
		state.Result, state.Checkpoint, state.CheckpointOutputs = report.GetResult(), nil, 0
		state.HasGivenUp = report.GetHasGivenUp()
	case report.GetHasCheckpoint():
		state.Checkpoint, state.CheckpointOutputs = report.GetCheckpoint(), report.GetCheckpointOutputs()
		state.Losses = cmp.Or(report.GetLosses(), state.GetLosses())
		next.DueUs, next.Attempt = t.GetDueUs(), t.GetAttempt()
	case report.GetSteps() != nil, t.IsHeld():
		next.DueUs, next.Attempt = t.GetDueUs(), t.GetAttempt()
	default:
		return receipt, nil
	}
	var err error
	if receipt.HadOutcome, err = tx.applySteps(report, t, next); err != nil {
		return nil, err
	}
	if next.GetAttempt() != nil && next.GetDueUs() == t.GetDueUs() && proto.Equal(state, t.GetState()) {
		return receipt, nil
	}
	return receipt, tx.ChangeTimer(next)
}

// applyStreamSends sends the messages of a task's report to their streams. The receipt names the streams that have
// closed, and those for whose clients the task must wait. A stream that cannot take a message closes with that error,
// so that its client does not miss the message without notice.
func (tx *Tx) applyStreamSends(sends []*wire.StreamSend) *wire.TaskReceipt {
	var ids []string
	for _, send := range sends {
		id, message := send.GetStream(), wire.StreamPiece(send.GetMessage())
		err := message.CheckInput()
		if err == nil {
			err = tx.SendToStream(id, message.Format(), message.Payload())
		}
		if err != nil {
			_ = tx.CloseStream(id, FailedStream(err)) // it fails if the stream has closed already
		}
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	receipt := &wire.TaskReceipt{}
	for _, id := range ids {
		if s, isOpen := tx.Stream(id); !isOpen {
			receipt.Closed = append(receipt.Closed, id)
		} else if s.Backlog > wire.StreamBacklogHigh {
			receipt.Congested = append(receipt.Congested, id)
		}
	}
	return receipt
}
