package application

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

const day = 24 * time.Hour

var flowOutput = baton.TaskOutput[string]("flow")

// code is the function of a workflow, or a part of it. It returns a text that shows what the task has seen.
type code func(*handlers.TaskCtx) (string, error)

// workflow is an application with one task in the session "s". Each test deploys the task's code.
type workflow struct {
	*app
	s    *batontest.Session
	task handlers.TypedTask[none]
	// bugs fails the result handler or the failure hook.
	bugs deploy
	// limits has the attempts of the steps that have a limit.
	limits map[string]int

	mu      sync.Mutex
	code    code
	effects []string          // the name of each step whose function has run, in order
	keys    map[string]string // the idempotency key of each step
	over    error             // why the last attempt was over when its code returned
	onDone  func(*handlers.Tx) error
}

// runWorkflow runs a test of a workflow. The result handler notes the task's result, or the code of its error.
func runWorkflow(t *testing.T, test func(*testing.T, *workflow), options ...handlers.TaskOption) {
	runWorkflowWith(t, func(*handlers.Mux) {}, test, options...)
}

// runWorkflowWith is runWorkflow with the further handlers that register adds.
func runWorkflowWith(t *testing.T, register func(*handlers.Mux), test func(*testing.T, *workflow), options ...handlers.TaskOption) {
	f := &workflow{keys: map[string]string{}}
	run(t, func(mux *handlers.Mux) {
		mux.Use(f.bugs.middleware)
		f.task = handlers.Task(mux, "flow", f.runCode, f.applyResult, options...)
		register(mux)
	}, func(t *testing.T, a *app) {
		f.app = a
		f.s = a.open("s")
		test(t, f)
	})
}

func (f *workflow) runCode(t *handlers.TaskCtx, _ none) (string, error) {
	f.mu.Lock()
	c := f.code
	f.mu.Unlock()
	result, err := c(t)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.over = handlers.All(t) // an empty group only returns that reason
	return result, err
}

func (f *workflow) applyResult(tx *handlers.Tx, result string, err error) error {
	f.mu.Lock()
	onDone := f.onDone
	f.mu.Unlock()
	if err != nil {
		result = fmt.Sprint(baton.CodeOf(err))
	}
	if onDone != nil {
		return errors.Join(note(tx, "%s", result), onDone(tx))
	}
	return note(tx, "%s", result)
}

// deploy makes the sequence of the parts the code of all later attempts.
func (f *workflow) deploy(parts ...code) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.code = sequence(parts...)
}

// start deploys code, starts the task, and settles.
func (f *workflow) start(parts ...code) {
	f.t.Helper()
	f.deploy(parts...)
	f.do(f.s, func(tx *handlers.Tx) error { return f.task.Start(tx, none{}) })
}

func (f *workflow) tryResolve(name string, value any) error {
	return f.try(f.s, func(tx *handlers.Tx) error { return f.task.Resolve(tx, name, value) })
}

func (f *workflow) resolve(name string, value any) {
	f.t.Helper()
	if err := f.tryResolve(name, value); err != nil {
		f.t.Fatal(err)
	}
}

func (f *workflow) resolveEarly(name string, value any) {
	f.t.Helper()
	f.do(f.s, func(tx *handlers.Tx) error { return f.task.ResolveEarly(tx, name, value) })
}

// wantHeld runs the task as far as it gets, and checks that it has not ended and is listed as failed work.
func (f *workflow) wantHeld() {
	f.t.Helper()
	f.wantResults()
	f.wantKept("s", 1)
}

// wantResults runs the task as far as it gets, and checks all that the handlers have noted.
func (f *workflow) wantResults(want ...string) {
	f.t.Helper()
	f.AwaitTasks("s")
	f.wantJournal("s", want...)
}

// wantEffects checks the names of the steps that have run, in any order.
func (f *workflow) wantEffects(want ...string) {
	f.t.Helper()
	f.Settle()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(slices.Sorted(slices.Values(f.effects)), slices.Sorted(slices.Values(want))) {
		f.t.Fatalf("the steps %q have run, want %q", f.effects, want)
	}
}

// wantSteps checks the names in the task's journal, which are sorted.
func (f *workflow) wantSteps(want ...string) {
	f.t.Helper()
	var steps map[string]handlers.StepOutcome
	f.do(f.s, func(tx *handlers.Tx) (err error) {
		steps, err = f.task.Steps(tx)
		return err
	})
	if got := slices.Sorted(maps.Keys(steps)); !slices.Equal(got, want) {
		f.t.Fatalf("the task's journal has %q, want %q", got, want)
	}
}

// noteEffect records a run of a step. All runs of one step must have one key, which no other step has.
func (f *workflow) noteEffect(name, key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.effects = append(f.effects, name)
	for other, otherKey := range f.keys {
		if (other == name) != (otherKey == key) {
			f.t.Errorf("the step %q has the key %s, and the step %q had %s", name, key, other, otherKey)
		}
	}
	f.keys[name] = key
}

// stepFunc returns the function of a step, which records its run and then calls body.
func (f *workflow) stepFunc(t *handlers.TaskCtx, name string, body code) func(context.Context, string) (string, error) {
	return func(_ context.Context, key string) (string, error) {
		f.noteEffect(name, key)
		return body(t)
	}
}

// step returns a step whose result is its name.
func (f *workflow) step(name string) code { return f.stepWith(name, returns(name)) }

func (f *workflow) stepWith(name string, body code) code {
	var options []handlers.StepOption
	if n := f.limits[name]; n > 0 {
		options = append(options, handlers.StepAttempts(n))
	}
	return func(t *handlers.TaskCtx) (string, error) {
		return handlers.Step(t, name, f.stepFunc(t, name, body), options...)
	}
}

// group returns a group of two steps with the names "left" and "right".
func (f *workflow) group(left, right code) code {
	return func(t *handlers.TaskCtx) (string, error) {
		var l, r string
		err := handlers.All(t,
			handlers.GroupStep("left", f.stepFunc(t, "left", left), &l),
			handlers.GroupStep("right", f.stepFunc(t, "right", right), &r))
		return l + "+" + r, err
	}
}

// commit returns a commit that runs the handler, and whose result is its name.
func (f *workflow) commit(name string, handler func(*handlers.Tx) error) code {
	action := f.action(handler)
	return func(t *handlers.TaskCtx) (string, error) {
		_, err := handlers.Commit(t, name, runAction, action)
		return name, err
	}
}

// wait returns a wait of one day, whose result is its value or "timeout".
func wait(name string) code {
	return func(t *handlers.TaskCtx) (string, error) {
		value, ok, err := handlers.WaitFor[string](t, name, day)
		if !ok {
			value = "timeout"
		}
		return value, err
	}
}

// sequence runs the parts until one fails, and joins their results.
func sequence(parts ...code) code {
	return func(t *handlers.TaskCtx) (string, error) {
		var results []string
		for _, part := range parts {
			result, err := part(t)
			if err != nil {
				return "", err
			}
			results = append(results, result)
		}
		return strings.Join(strings.Fields(strings.Join(results, " ")), " "), nil
	}
}

// together runs two parts in two goroutines.
func together(a, b code) code {
	return func(t *handlers.TaskCtx) (string, error) {
		var errA, errB error
		var running sync.WaitGroup
		running.Go(func() { _, errA = a(t) })
		running.Go(func() { _, errB = b(t) })
		running.Wait()
		return "", errors.Join(errA, errB)
	}
}

// caught runs a part, and turns its error into the error's code.
func caught(part code) code {
	return func(t *handlers.TaskCtx) (string, error) {
		result, err := part(t)
		if err != nil {
			result = fmt.Sprint(baton.CodeOf(err))
		}
		return result, nil
	}
}

func returns(result string) code {
	return func(*handlers.TaskCtx) (string, error) { return result, nil }
}

func fails(err error) code {
	return func(*handlers.TaskCtx) (string, error) { return "", err }
}

// failsUntil fails in the attempts before the given one, and then returns that attempt's number.
func failsUntil(attempt int) code {
	return func(t *handlers.TaskCtx) (string, error) {
		if t.Attempt() < attempt {
			return "", errors.New("not yet")
		}
		return fmt.Sprint(t.Attempt()), nil
	}
}

// takes returns after a time, or when the attempt ends.
func takes(d time.Duration) code {
	return func(t *handlers.TaskCtx) (string, error) {
		select {
		case <-time.After(d):
			return "", nil
		case <-t.Done():
			return "", t.Err()
		}
	}
}

func emits(value string) code {
	return func(t *handlers.TaskCtx) (string, error) { return "", t.Emit(value) }
}

func reads(t *handlers.TaskCtx) (string, error) {
	_, err := journal.Get(t)
	return "", err
}

// notes returns a handler that notes a line.
func notes(line string) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) error { return note(tx, "%s", line) }
}
