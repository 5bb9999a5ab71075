package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

const (
	workflowAttempts = 4
	workflowStepTime = 8 * time.Second
	// codeReplaced refuses a request about a run whose session has started another one.
	codeReplaced = "replaced"
)

// workflowRecord is what a session commits about a run. A handler may run without being committed, so the model gets
// the record only from the reply of the next start.
type workflowRecord struct {
	Run     int
	Commits map[string]int // how often the handler of each commit took effect
	// The rest describes the run's end.
	IsCancelled bool
	Code        baton.Code
	Error       string
	Journal     map[string]journalEntry // without pending names
	Leftovers   []string                // the names that were in the journal after the task had ended
}

type journalEntry struct {
	OK      bool
	Outcome string
}

// workflowState is the state of a session that runs one workflow after the other.
type workflowState struct{ Present, Former workflowRecord }

type startRequest struct {
	Run      int
	Replaces bool // cancel the present run in the same handler
}

type answerRequest struct {
	Run, Value int
	Name       string
	MayBeEarly bool
}

type commitRequest struct {
	Op    string
	Fails bool
}

var (
	workflowKey = handlers.Key[workflowState]("workflow")

	// startWorkflow returns the record of the former run. It may be repeated.
	startWorkflow  = baton.Method[startRequest, workflowRecord]("workflow.start")
	cancelWorkflow = baton.Method[int, struct{}]("workflow.cancel")
	answerWorkflow = baton.Method[answerRequest, struct{}]("workflow.answer")
	countCommit    = baton.Method[commitRequest, int]("workflow.commit")
)

// workflowApp is one node's application for workflows. Its task does what the model has drawn.
type workflowApp struct {
	model *workflowModel
	task  handlers.TypedTask[int]
}

func registerWorkflows(mux *handlers.Mux, model *workflowModel) {
	a := &workflowApp{model: model}
	a.task = handlers.Task(mux, "workflow", a.run, a.handleResult,
		handlers.TaskTimeout(workflowStepTime), handlers.TaskBackoff(100*time.Millisecond))
	handlers.Handle(mux, startWorkflow, a.handleStart)
	handlers.Handle(mux, cancelWorkflow, a.handleCancel)
	handlers.Handle(mux, answerWorkflow, a.handleAnswer)
	handlers.HandleInternal(mux, countCommit, a.handleCommit)
}

func (a *workflowApp) run(t *handlers.TaskCtx, id int) (struct{}, error) {
	r := a.model.findRun(id)
	attempt := workflowAttempt{t, a.model, a.model.beginAttempt(r)}
	for _, request := range r.requests {
		attempt.perform(request)
		if t.Err() != nil {
			return struct{}{}, t.Err()
		}
	}
	return struct{}{}, nil
}

func updateWorkflow(tx *handlers.Tx, change func(*workflowState) error) error {
	state, err := workflowKey.Get(tx)
	if err == nil {
		err = change(&state)
	}
	if err != nil {
		return err
	}
	return workflowKey.Set(tx, state)
}

func (a *workflowApp) handleStart(tx *handlers.Tx, req startRequest) (former workflowRecord, _ error) {
	err := updateWorkflow(tx, func(s *workflowState) error {
		if s.Present.Run >= req.Run {
			former = s.Former
			return nil
		}
		// The journal of a task that this handler cancels stays until the start, and any other is gone before.
		var before error
		if req.Replaces && a.task.Cancel(tx) {
			before = a.recordCancel(tx, &s.Present)
		} else {
			before = a.recordLeftovers(tx, &s.Present)
		}
		if err := a.task.Start(tx, req.Run); err != nil {
			return err
		}
		after := a.recordLeftovers(tx, &s.Present)
		former = s.Present
		*s = workflowState{Present: workflowRecord{Run: req.Run, Commits: map[string]int{}}, Former: former}
		return errors.Join(before, after)
	})
	return former, err
}

func (a *workflowApp) handleCancel(tx *handlers.Tx, run int) (struct{}, error) {
	return struct{}{}, updateWorkflow(tx, func(s *workflowState) error {
		if s.Present.Run != run || !a.task.Cancel(tx) {
			return nil
		}
		return a.recordCancel(tx, &s.Present)
	})
}

func (a *workflowApp) handleResult(tx *handlers.Tx, _ struct{}, failure error) error {
	return updateWorkflow(tx, func(s *workflowState) error {
		select {
		case a.model.findRun(s.Present.Run).ended <- struct{}{}:
		default:
		}
		if failure != nil {
			s.Present.Code = baton.CodeOf(failure)
			s.Present.Error = failure.Error()
		}
		return a.recordJournal(tx, &s.Present)
	})
}

func (a *workflowApp) handleAnswer(tx *handlers.Tx, req answerRequest) (struct{}, error) {
	state, err := workflowKey.Get(tx)
	if err != nil {
		return struct{}{}, err
	}
	if state.Present.Run != req.Run {
		return struct{}{}, baton.AppError(codeReplaced, "the session runs another workflow")
	}
	if req.MayBeEarly {
		return struct{}{}, a.task.ResolveEarly(tx, req.Name, req.Value)
	}
	return struct{}{}, a.task.Resolve(tx, req.Name, req.Value)
}

func (a *workflowApp) handleCommit(tx *handlers.Tx, req commitRequest) (int, error) {
	value := a.model.newValue()
	err := updateWorkflow(tx, func(s *workflowState) error {
		s.Present.Commits[req.Op]++
		return nil
	})
	if err == nil && req.Fails {
		err = baton.AppError("declined", strconv.Itoa(value))
	}
	return value, err
}

func (a *workflowApp) recordCancel(tx *handlers.Tx, record *workflowRecord) error {
	record.IsCancelled = true
	return a.recordJournal(tx, record)
}

func (a *workflowApp) recordJournal(tx *handlers.Tx, record *workflowRecord) error {
	outcomes, err := a.task.Steps(tx)
	record.Journal = map[string]journalEntry{}
	for name, o := range outcomes {
		switch {
		case o.OK:
			record.Journal[name] = journalEntry{OK: true, Outcome: string(o.Result)}
		case o.TimedOut:
			record.Journal[name] = journalEntry{Outcome: outcomeTimeout}
		case o.Err != nil:
			record.Journal[name] = journalEntry{Outcome: o.Err.Error()}
		}
	}
	return err
}

func (a *workflowApp) recordLeftovers(tx *handlers.Tx, record *workflowRecord) error {
	outcomes, err := a.task.Steps(tx)
	record.Leftovers = slices.AppendSeq(record.Leftovers, maps.Keys(outcomes))
	return err
}

// workflowAttempt is one attempt of a run. It tells the model each outcome that it gets, and goes on after a step has
// failed.
type workflowAttempt struct {
	t               *handlers.TaskCtx
	model           *workflowModel
	isSecondVersion bool
}

func (a workflowAttempt) nameOf(o *op) string {
	if o.isRenamed && a.isSecondVersion {
		return o.name + newNameSuffix
	}
	return o.name
}

func (a workflowAttempt) perform(request []*op) {
	for _, o := range request {
		a.model.noteAsked(o)
	}
	switch o := request[0]; {
	case len(request) > 1:
		a.performGroup(request)
	case o.kind == opStep:
		value, err := handlers.Step(a.t, a.nameOf(o), a.bodyOf(o), handlers.StepAttempts(workflowAttempts))
		a.observe(o, strconv.Itoa(value), err)
	case o.kind == opCommit:
		value, err := handlers.Commit(a.t, a.nameOf(o), countCommit, commitRequest{Op: o.String(), Fails: o.failures > 0})
		a.observe(o, strconv.Itoa(value), err)
	case o.kind == opSleep:
		a.observe(o, outcomeTimeout, handlers.Sleep(a.t, o.name, o.duration))
	default:
		value, ok, err := handlers.WaitFor[int](a.t, o.name, o.duration)
		outcome := outcomeTimeout
		if ok {
			outcome = strconv.Itoa(value)
		}
		a.observe(o, outcome, err)
	}
}

func (a workflowAttempt) performGroup(group []*op) {
	values := make([]int, len(group))
	var steps []handlers.StepOfGroup
	for i, o := range group {
		steps = append(steps, handlers.GroupStep(a.nameOf(o), a.bodyOf(o), &values[i]))
	}
	err := handlers.All(a.t, steps...)
	firstFailed := slices.Index(values, 0)
	for i, o := range group {
		if values[i] != 0 {
			a.observe(o, strconv.Itoa(values[i]), nil)
		} else if i == firstFailed {
			a.observe(o, "no result and no error", err)
		}
	}
}

// observe tells the model the outcome of an op, which is err if that is not nil, unless the attempt is over.
func (a workflowAttempt) observe(o *op, outcome string, err error) {
	if a.t.Err() != nil {
		return
	}
	if err != nil {
		outcome = err.Error()
	}
	a.model.observe(o, "the task", outcome)
}

// bodyOf returns the function of a step. Each call has another result or error, so a second outcome would show.
func (a workflowAttempt) bodyOf(o *op) func(context.Context, string) (int, error) {
	return func(ctx context.Context, key string) (int, error) {
		if a.model.beginStep(o, a.nameOf(o), key) && a.isCurrent() {
			a.model.w.violation("%v has ended, and runs again as %s", o, a.nameOf(o))
		}
		fails := a.t.Attempt() <= o.failures
		if fails && o.hangs {
			<-ctx.Done()
		}
		sleepWithin(ctx, o.duration)
		if fails && a.t.Attempt() == workflowAttempts && !o.hangs { // the steps of a group have no limit
			return 0, handlers.Permanent(fmt.Errorf("failure %d", a.model.newValue()))
		}
		if fails {
			return 0, fmt.Errorf("failure %d", a.model.newValue())
		}
		return a.model.newValue(), nil
	}
}

// isCurrent reports whether the attempt can still read its session. One that was replaced may begin a step before it
// learns of that.
func (a workflowAttempt) isCurrent() bool {
	_, err := workflowKey.Get(a.t)
	return err == nil
}

// sleepWithin sleeps for d, and reports whether ctx has lasted that long.
func sleepWithin(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
