package handlers

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/codec"
	"github.com/baton-cluster/baton/worker/handler"
)

// Step runs one step of a workflow, and returns its result once that is committed. When the task runs again, after a
// wait, a crash or a deploy, Step returns the same result without calling run.
//
// name has 1 to 256 bytes, and differs from the names of the task's other steps and waits. The result is stored as JSON of up
// to 1008 KiB, and the task gets what that JSON decodes to. If the recorded result does not decode to a T, or has a field
// that is not null and that T does not declare, the task is held: it pauses until a build that can continue it is deployed,
// or an operator retries it.
//
// run is called at least once. Pass the idempotency key, which is the same in all attempts of the step, to other
// systems. The task's backoff and timeout apply to each step. A step is retried until it succeeds or has a final error:
// a [Permanent] one, a [baton.AppError], or the last one that [StepAttempts] allows. Step then returns an error with the
// same code and text, but not the same type. That error is recorded too, and ends the task if it is returned. A result
// that cannot be stored holds the task until an operator retries it.
//
// Step also fails if the attempt is over, for example because the step will be retried. t.Err() is not nil then, and
// the task must return. Further steps do not run, and what the task returns is dropped.
//
// A task runs one step, group or wait at a time, from its own goroutine. Before its last step or wait, it reads, calls
// and emits only inside steps. Otherwise it is held.
//
// Test a step's error with [baton.CodeOf], not with errors.Is, and wrap it with %w, never with %v.
func Step[T any](
	t *TaskCtx,
	name string,
	run func(ctx context.Context, idempotencyKey string) (T, error),
	options ...StepOption,
) (T, error) {
	var result T
	var attempts uint32
	for _, o := range options {
		attempts = o.attempts
	}
	err := t.runSteps(attempts, GroupStep(name, run, &result))
	return result, err
}

// StepOption changes how a [Step] runs.
type StepOption struct{ attempts uint32 }

// StepAttempts bounds how often one step runs: 1 to 1000. A step that gives up may have had its effect, so do not limit one
// that moves money or goods.
func StepAttempts(n int) StepOption {
	mustBeInRange("StepAttempts", n, 1, 1000)
	return StepOption{uint32(n)}
}

// StepOfGroup is a step for [All]; see [GroupStep].
type StepOfGroup struct {
	key    string
	run    func(ctx context.Context, idempotencyKey string) ([]byte, error)
	decode func(result []byte) error
}

// GroupStep describes a step for [All]. name and run are as in [Step]. All stores the step's result in the variable that
// result points to, unless result is nil.
func GroupStep[T any](name string, run func(ctx context.Context, idempotencyKey string) (T, error), result *T) StepOfGroup {
	step := StepOfGroup{key: wire.StepPrefix + name}
	step.run = func(ctx context.Context, idempotencyKey string) ([]byte, error) {
		v, err := run(ctx, idempotencyKey)
		if err != nil {
			return nil, err
		}
		return codec.EncodeStored(baton.JSON, v, "result", name)
	}
	step.decode = func(data []byte) (err error) {
		if result != nil {
			*result, err = codec.DecodeAll[T](baton.JSON, data, "result", name)
		}
		return err
	}
	return step
}

// All runs up to 1,000 steps together, and returns when all have ended. A step that fails does not stop the others,
// and is retried without them. The error is that of the first step in the list that has failed for good, or else as in
// [Step]. The steps of a group cannot emit, send to streams or save checkpoints.
func All(t *TaskCtx, steps ...StepOfGroup) error { return t.runSteps(0, steps...) }

func (t *TaskCtx) runSteps(attempts uint32, steps ...StepOfGroup) error {
	keys := make([]string, len(steps))
	for i, step := range steps {
		keys[i] = step.key
	}
	answers, err := t.attempt.Steps.Begin(keys, attempts)
	if err != nil {
		return err
	}
	errs := make([]error, len(steps))
	var running sync.WaitGroup
	for i, step := range steps {
		if key := answers[i].IdempotencyKey; key != "" {
			running.Go(func() {
				result, failure := step.call(t, key)
				answers[i].Outcome, errs[i] = t.attempt.Steps.End(step.key, result, failure)
			})
		}
	}
	running.Wait()
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	for i, step := range steps {
		_, errs[i] = t.readOutcome(step.key, answers[i].Outcome, step.decode)
	}
	return cmp.Or(t.attempt.Steps.Err(), cmp.Or(errs...))
}

// call runs the step's function, and turns a panic into an error.
func (s StepOfGroup) call(t *TaskCtx, idempotencyKey string) (_ []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			t.attempt.LogPanic(p, debug.Stack())
			err = wire.Errorf(wire.Code_HANDLER_PANIC, "the step %q panicked: %s", wire.StepName(s.key), fmt.Sprint(p))
		}
	}()
	return s.run(t, idempotencyKey)
}

// readOutcome passes the result in an encoded outcome to decode, or returns the outcome's error. ok is false after a
// timeout. A result that no longer decodes holds the task, so that the task does not take it for a failed step.
func (t *TaskCtx) readOutcome(key string, outcome json.RawMessage, decode func([]byte) error) (ok bool, _ error) {
	o, err := handler.DecodeOutcome(outcome)
	if err == nil && (o.Error != nil || o.Timeout) {
		return false, o.Err()
	}
	if err == nil {
		err = decode(o.Result())
	}
	if err != nil {
		return false, t.attempt.Steps.Hold(key, wire.AsError(err).Message)
	}
	return true, nil
}

// Commit is a step that calls a method of the task's session, also an internal one. The handler's changes commit
// together with the step's outcome, so the handler takes effect once, however often the task runs. If the handler fails
// with a [baton.AppError], the step fails without a retry. Otherwise Commit is like [Step].
func Commit[Req, Res any](t *TaskCtx, name string, m baton.TypedMethod[Req, Res], req Req) (res Res, _ error) {
	payload, err := codec.EncodeStored(m.Codec(), req, "request", m.Name())
	if err != nil {
		return res, t.attempt.Steps.RefuseArgument(err)
	}
	key := wire.StepPrefix + name
	outcome, err := t.attempt.Steps.Commit(key, m.Name(), payload)
	if err != nil {
		return res, err
	}
	_, err = t.readOutcome(key, outcome, func(reply []byte) (err error) {
		res, err = codec.DecodeAll[Res](m.Codec(), reply, "response", m.Name())
		return err
	})
	return res, err
}

// WaitFor returns the value that a handler gives to [TypedTask.Resolve] for the name, before or during the wait. ok is
// false if the timeout, of up to ten years, has passed first.
//
// A waiting task uses no goroutine and no memory. So the first time, WaitFor ends the attempt and returns an error,
// which the task must return at once. When the wait has ended, the task runs again from its start. A value that T
// cannot hold is treated as in [Step]: the task is held.
func WaitFor[T any](t *TaskCtx, name string, timeout time.Duration) (value T, ok bool, _ error) {
	key := wire.WaitPrefix + name
	outcome, err := t.attempt.Steps.Wait(key, timeout)
	if err != nil {
		return value, false, err
	}
	ok, err = t.readOutcome(key, outcome, func(data []byte) (err error) {
		value, err = codec.DecodeAll[T](baton.JSON, data, "value", name)
		return err
	})
	return value, ok, err
}

// Sleep is [WaitFor] without a value: the task continues after the duration, or when a handler resolves the name.
func Sleep(t *TaskCtx, name string, d time.Duration) error {
	_, _, err := WaitFor[json.RawMessage](t, name, d)
	return err
}

// HasReached reports whether an earlier attempt of the task has reached the step or wait with the given name. After you
// change a workflow's code, use HasReached to keep running workflows on the path that they have already taken.
func (t *TaskCtx) HasReached(name string) bool {
	return slices.Contains(t.attempt.Steps.Reached(), name)
}

// Resolve ends a wait of the task with a value of up to 1008 KiB of JSON, when the handler's changes are committed. The
// task need not be waiting yet. Resolve fails with [baton.CodeWaitEnded] if the wait has a value or has timed out, and
// if the task has ended or was not started. It fails with [baton.CodeOtherWait] while the task is in another wait.
func (t TypedTask[In]) Resolve(tx *Tx, wait string, value any) error {
	return t.resolve(tx, wait, value, false)
}

// ResolveEarly is like [TypedTask.Resolve], but also succeeds while the task is in another wait. The value is kept until
// the task reaches its wait.
func (t TypedTask[In]) ResolveEarly(tx *Tx, wait string, value any) error {
	return t.resolve(tx, wait, value, true)
}

func (t TypedTask[In]) resolve(tx *Tx, wait string, value any, mayBeEarly bool) error {
	data, err := codec.EncodeStoredAny(baton.JSON, value, "value", wait)
	if err != nil {
		return err
	}
	return tx.tx.Resolve(t.name, t.key, wait, data, mayBeEarly)
}

// StepOutcome is what a task has recorded about a step or a wait. The zero value describes a name that is not recorded.
type StepOutcome struct {
	// OK is set if the step has a result, or the wait a value.
	OK bool
	// Err is the last error of a step that has failed for good.
	Err error
	// TimedOut is set for a wait whose timeout has passed.
	TimedOut bool
	// Pending is set for the wait in which the task is, and for a step that will be tried again. A step's first attempt is
	// not recorded while it runs.
	Pending bool
	// Result is the encoded result or value: JSON, or for a [Commit] what the method's codec has written.
	Result []byte
}

// Steps returns the outcomes of the task's steps and waits, by name. The session keeps them until the task has ended.
// The handler that cancels the task and the result handler can still read them, for example to start a refund. Steps
// fails like a read of a map.
func (t TypedTask[In]) Steps(r Reader) (map[string]StepOutcome, error) {
	entries, err := handler.ReadJournal(r.reader(), t.name, t.key)
	outcomes := make(map[string]StepOutcome, len(entries))
	for _, e := range entries {
		name := wire.StepName(e.Key)
		if _, exists := outcomes[name]; exists && strings.HasPrefix(e.Key, wire.WaitPrefix) {
			continue // a handler has resolved the name of a step, which has no effect
		}
		outcomes[name] = StepOutcome{
			OK:       e.Error == nil && !e.Timeout && !e.Pending,
			Err:      e.Err(),
			TimedOut: e.Timeout,
			Pending:  e.Pending,
			Result:   e.Result(),
		}
	}
	return outcomes, err
}
