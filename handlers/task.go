package handlers

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/codec"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/task"
)

// TypedTask is slow work that runs beside a session, such as a request to another service; see [Task].
type TypedTask[In any] struct {
	name, key string
	codec     baton.Codec
}

// Task registers a task. A handler starts it with [TypedTask.Start].
//
// run does the work, on its own goroutine. It blocks neither the session's calls nor its moves, and
// reads the session's keys and items through t. It runs at least once: again after an error, a panic, a timeout,
// or the loss of its node, until an attempt succeeds. After five failures it is listed as failed work. A node that shuts
// down lets its attempts finish for server.Config.TaskGrace.
//
// A task that uses [Step] or [WaitFor] is a workflow: it keeps its progress, and can wait for days. Only its own
// final errors end it, as described at [Step]. Any other error holds it.
//
// An attempt whose context has ended before run returns has failed, also if run returns nil. Its result is dropped.
//
// run is not retried if its error is [Permanent] or a [baton.AppError]. A refusal that another attempt would meet again, such
// as [baton.CodeValueTooLarge], holds the task until an operator retries it. docs/reference/errors.md lists those codes.
//
// done is a handler that gets run's result, or the last attempt's error, with the code and text but
// not the type. It takes effect exactly once, unless the task is cancelled. If done fails, it is
// retried like an alarm; see [Mux.OnAlarm].
//
// If In or Out cannot hold all of the stored input or result, as after a rollback, the task waits for a build that can.
//
// name has 1 to 64 letters, digits, and any of "_.-". Task panics if the name or an option is invalid, or if run or
// done is nil.
func Task[In, Out any](
	mux *Mux,
	name string,
	run func(t *TaskCtx, in In) (Out, error),
	done func(tx *Tx, out Out, err error) error,
	options ...TaskOption,
) TypedTask[In] {
	topic.MustBeName("task", name)
	if run == nil || done == nil {
		panic(fmt.Sprintf("baton: task %q needs both run and done", name))
	}
	mustBeNew(fmt.Sprintf("task %q", name), mux.tasks[name] != nil)
	def := &taskDefinition{policy: handler.TaskPolicy{Timeout: 10 * time.Minute, Backoff: time.Second}, codec: baton.JSON}
	for _, o := range options {
		o.apply(def)
	}
	def.run = func(t *TaskCtx, input []byte) ([]byte, error) {
		in, err := codec.DecodeAll[In](def.codec, input, "input", name)
		if err != nil {
			return nil, t.attempt.Steps.HoldUnreadable(err)
		}
		out, err := run(t, in)
		if err != nil {
			return nil, err
		}
		result, err := codec.EncodeStored(def.codec, out, "result", name)
		return result, Permanent(err)
	}
	def.done = func(tx *Tx, result []byte, err error) error {
		if err != nil {
			return done(tx, *new(Out), err)
		}
		out, err := codec.DecodeAll[Out](def.codec, result, "result", name)
		if err != nil {
			return handler.Unreadable(err)
		}
		return done(tx, out, nil)
	}
	mux.tasks[name] = def
	return TypedTask[In]{name: name, codec: def.codec}
}

// taskDefinition is a registered task.
type taskDefinition struct {
	policy handler.TaskPolicy
	codec  baton.Codec
	run    func(t *TaskCtx, input []byte) ([]byte, error)
	done   func(tx *Tx, result []byte, err error) error
}

// TaskOption changes how a [Task] runs.
type TaskOption struct{ apply func(*taskDefinition) }

// TaskAttempts bounds how often a task without steps runs: 1 to 1000. An attempt whose node is lost counts too. By default
// there is no limit, except 5 for a task that feeds a stream. For a step, see [StepAttempts].
func TaskAttempts(n int) TaskOption {
	mustBeInRange("TaskAttempts", n, 1, 1000)
	return TaskOption{func(d *taskDefinition) { d.policy.Attempts = uint32(n) }}
}

// TaskTimeout bounds the time without a new checkpoint or step: 1 ms to 24 hours, by default 10 minutes.
func TaskTimeout(timeout time.Duration) TaskOption {
	mustBeInRange("TaskTimeout", timeout, time.Millisecond, 24*time.Hour)
	return TaskOption{func(d *taskDefinition) { d.policy.Timeout = timeout }}
}

// TaskBackoff sets the delay after the first failed attempt: 1 ms to 24 hours, by default a second.
// The delay doubles with each failure, up to five minutes.
func TaskBackoff(first time.Duration) TaskOption {
	mustBeInRange("TaskBackoff", first, time.Millisecond, 24*time.Hour)
	return TaskOption{func(d *taskDefinition) { d.policy.Backoff = first }}
}

// TaskCodec sets the encoding of a task's input and result, by default [baton.JSON]. Outputs and
// checkpoints are always JSON.
func TaskCodec(c baton.Codec) TaskOption {
	return TaskOption{func(d *taskDefinition) { d.codec = c }}
}

func mustBeInRange[T int | time.Duration](name string, v, lowest, highest T) {
	if v < lowest || v > highest {
		panic(fmt.Sprintf("baton: %s must be %v to %v, not %v", name, lowest, highest, v))
	}
}

// Permanent marks an error of a task, an alarm, a message's handler or a hook, so that it is not retried. It returns nil for nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return handler.PermanentError{Err: err}
}

// WithKey returns the task with a key of up to 256 bytes; the default key is empty. A session can run
// one task for each name and key at a time. The result handler gets the key from [Tx.TaskKey].
func (t TypedTask[In]) WithKey(key string) TypedTask[In] {
	t.key = key
	return t
}

// Start starts the task when the handler's changes are committed. It fails with
// [baton.CodeTaskRunning] if the session has the task already. The input counts towards the session's
// state until the task has ended. A session has up to 256 tasks and alarms, and does not expire
// while it has any.
func (t TypedTask[In]) Start(tx *Tx, in In) error {
	input, err := codec.EncodeStored(t.codec, in, "input", t.name)
	if err != nil {
		return err
	}
	tx.partial.noteWrite(nil, input)
	return tx.tx.StartTask(t.name, t.key, input)
}

// Cancel ends the task when the handler's changes are committed, and reports whether the session had
// it. From that commit on the task's output, checkpoints and result are refused, and its result
// handler does not run. Its context ends soon afterwards.
func (t TypedTask[In]) Cancel(tx *Tx) bool { return tx.tx.CancelTask(t.name, t.key) }

// TaskProgress is the committed state of a task.
type TaskProgress struct {
	Running  bool // the task was started, and neither its result nor a cancellation is committed
	Attempts int  // the number of attempts that have begun
	// Outputs is the number of values that the task had emitted at its last checkpoint: the
	// [baton.Output] with this Index is the first that the checkpoint does not cover.
	Outputs uint64
}

// Progress returns the task's progress. If checkpoint is not nil and the running task has a
// checkpoint, Progress decodes it into the value that checkpoint points to.
func (t TypedTask[In]) Progress(r Reader, checkpoint any) (TaskProgress, error) {
	p, running := r.view().Task(t.name, t.key)
	_, err := decodeCheckpoint(p.Checkpoint, checkpoint, t.name)
	return TaskProgress{Running: running, Attempts: int(p.Attempts), Outputs: p.Outputs}, err
}

func decodeCheckpoint(data []byte, v any, task string) (ok bool, err error) {
	if len(data) == 0 || v == nil {
		return false, nil
	}
	if err := baton.JSON.Unmarshal(data, v); err != nil {
		return false, wire.Errorf(wire.Code_BAD_PAYLOAD, "cannot decode the checkpoint of %q: %w", task, err)
	}
	return true, nil
}

// TaskCtx is the context of one attempt of a task. It ends when the attempt times out, when the task
// is cancelled or taken over by another node, and when this node stops; [context.Cause] has the
// reason. Its methods are safe for concurrent use.
//
// It is a [Source]. Each read through it is a query of its own, so the session may change between two reads.
type TaskCtx struct {
	context.Context
	attempt *task.Attempt
}

func (t *TaskCtx) reader() handler.Reader { return t.attempt }

// Get returns the value at a key of the session, and whether the key exists. After an error the attempt is over, and
// the task should return.
func (t *TaskCtx) Get(key string) ([]byte, bool, error) {
	if !handler.IsKey(key) {
		return nil, false, nil
	}
	return readOne(t, &wire.Read{Key: key})
}

func (t *TaskCtx) lookup(key string) ([]byte, bool, error) { return t.Get(key) }

// Session returns the id of the session that started the task.
func (t *TaskCtx) Session() string { return t.attempt.Session }

// Key returns the task's key; see [TypedTask.WithKey].
func (t *TaskCtx) Key() string { return t.attempt.Key }

// Attempt returns the number of this attempt, from 1. Each [Step] counts its own attempts.
func (t *TaskCtx) Attempt() int { return int(t.attempt.Steps.Current().Number) }

// IdempotencyKey returns 32 hexadecimal digits that are the same for all attempts of this task, and
// for no other task; see [Fence.IdempotencyKey]. Pass it to services that deduplicate requests.
func (t *TaskCtx) IdempotencyKey() string { return t.attempt.Fence().IdempotencyKey() }

// Emit pushes v, up to 1008 KiB of JSON, to the session's clients as a [baton.Output], and the session
// keeps it until the task has ended; see [TypedTask.Output]. Emit returns before the push is committed,
// so that values which follow each other within 50 ms share a commit. It blocks only while 64 values are waiting. Values arrive once and in
// order, and before the result is applied. After an error other than BAD_PAYLOAD or VALUE_TOO_LARGE
// the attempt is over, and the task should return.
func (t *TaskCtx) Emit(v any) error {
	value, err := codec.Encode(baton.JSON, v, "output", t.attempt.Name)
	if err != nil {
		return err
	}
	return t.attempt.Emit(value)
}

// Call runs a method of the task's own session, also an internal one, after the values that were emitted before. It takes
// effect once, or fails with [baton.CodeTaskSuperseded] if the task was cancelled or a later attempt has begun. That
// attempt does not know of the call, unless it looks at the session. The call ends with ctx, and with t.
func (t *TaskCtx) Call(ctx context.Context, method string, payload []byte) (baton.Reply, error) {
	reply, err := t.attempt.Call(ctx, method, payload)
	return baton.Reply{Payload: reply}, err
}

// Query is like Call, so that a TaskCtx is a [baton.Caller].
func (t *TaskCtx) Query(ctx context.Context, method string, payload []byte, _ ...baton.QueryOption) (baton.Reply, error) {
	return t.Call(ctx, method, payload)
}

// Checkpoint saves v as JSON for later attempts, and returns when it is committed, together with all
// values that were emitted before. A later attempt tells clients to discard only the values after
// the checkpoint. A checkpoint counts towards the session's state; if it does not fit, Checkpoint
// fails with STATE_TOO_LARGE and the attempt may continue.
//
// A checkpoint that differs from the last one restarts [TaskTimeout] and the count for [TaskAttempts]. So t has no
// deadline. Set a total limit with [context.WithTimeout].
func (t *TaskCtx) Checkpoint(v any) error {
	value, err := codec.EncodeStoredAny(baton.JSON, v, "checkpoint", t.attempt.Name)
	if err != nil {
		return err
	}
	return t.attempt.SaveCheckpoint(value)
}

// Resume decodes the last checkpoint of the earlier attempts into the value that v points to, and
// reports whether there was a checkpoint. A checkpoint that was saved in a [Step] ends with that step. If v cannot
// hold all of the checkpoint, the task is held, and must return.
func (t *TaskCtx) Resume(v any) (bool, error) {
	data := t.attempt.Steps.Current().Checkpoint
	ok, err := decodeCheckpoint(data, v, t.attempt.Name)
	if ok {
		err = codec.CheckFields(baton.JSON, data, reflect.TypeOf(v).Elem(), "checkpoint", t.attempt.Name)
	}
	if err != nil {
		return false, t.attempt.Steps.HoldUnreadable(err)
	}
	return ok, nil
}

// taskDefinitions returns the Mux's tasks for a task.Runner, wrapped in the middleware.
func (m *Mux) taskDefinitions() map[string]*task.Definition {
	all := map[string]*task.Definition{}
	for name, def := range m.tasks {
		all[name] = &task.Definition{TaskPolicy: def.policy, Run: func(a *task.Attempt) ([]byte, error) {
			return m.invoke(
				Request{
					Kind:    KindTask,
					Method:  name,
					Payload: append([]byte(nil), a.Input...),
					Fence:   Fence(a.Fence()),
					task:    &TaskCtx{a, a},
				},
			)
		}}
	}
	return all
}
