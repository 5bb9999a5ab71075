// Package task runs the attempts of tasks: slow work of an application, beside its sessions. An
// attempt reports its output, checkpoints and result to the session's current owner, so it continues
// when the session moves. Package worker decides when an attempt begins. The package is not a stable API.
package task

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// Definition is a task of the application.
type Definition struct {
	handler.TaskPolicy
	// Run is the task's function. It is called once for each attempt, and returns the encoded result.
	Run func(*Attempt) ([]byte, error)
}

// Apps runs the tasks of apps; see package app.
type Apps interface {
	// TaskPolicy returns the limits that the session's app has declared for the attempts of a task. It fails as
	// handler.TaskRunner.Policy does.
	TaskPolicy(session, name string) (handler.TaskPolicy, error)
	// RunTask runs one attempt of a task in an app, and returns the encoded result. Besides the task's own error, it
	// may return a PostponedError or a LostError.
	RunTask(*Attempt) ([]byte, error)
}

// PostponedError is the error of an attempt whose function could not begin, for example because no app was available.
// The attempt does not count, and is repeated after the delay in After.
type PostponedError struct{ After time.Duration }

func (PostponedError) Error() string { return "the attempt is postponed" }

// LostError is the error of an attempt that has ended because its app crashed or disconnected, or because the session
// was migrated to a newer state version than that app has.
type LostError struct {
	Err    error
	Losses *wire.TaskLosses // the task's history of lost attempts, including this attempt; none is excused if it kills apps
	After  time.Duration    // the delay before the next attempt; 0: the task's backoff
}

func (e LostError) Error() string { return e.Err.Error() }
func (e LostError) Unwrap() error { return e.Err }

// Config holds the dependencies of a Runner. All fields but Apps, Tracer, Meter and HasEnded are required.
type Config struct {
	Tasks  map[string]*Definition
	Apps   Apps
	Tracer trace.Tracer
	Meter  *meter.Meter
	// Call runs a method on a session once, with retries, at its current owner.
	Call func(ctx context.Context, session, method string, payload []byte) ([]byte, error)
	// Query runs a read-only method on a session, with retries, at its current owner.
	Query func(ctx context.Context, session, method string, payload []byte) ([]byte, error)
	// HasEnded asks another cell whether an attempt was cancelled or replaced, or its session has ended; see
	// locate.Router.HasAttemptEnded. It is called only for sessions in other cells.
	HasEnded func(ctx context.Context, session string, epoch uint64, attempt *wire.AttemptRef) bool
	View     func(func(*state.Reader))
	Clock    env.Clock
	Log      *slog.Logger
}

// Stats counts a node's attempts by their outcome.
type Stats struct {
	Running                         int
	OK, Retried, Failed, Superseded uint64
	// Waited counts the attempts that have ended in a wait, and Held those after which the task was held.
	Waited, Held uint64
}

// Runner implements handler.TaskRunner.
type Runner struct {
	*watcher
	cfg    Config
	ctx    context.Context
	cancel context.CancelCauseFunc

	ok, retried, failed, superseded, waited, held atomic.Uint64
	isDraining, isSuspending                      atomic.Bool
	backlog                                       atomic.Int64 // see reporter.nodeBacklog

	mu      sync.Mutex
	running int
	began   map[*Attempt]time.Duration // when each running task function began, on Config.Clock
	idle    chan struct{}              // closed while running is 0
}

// NewRunner returns a Runner without attempts.
func NewRunner(cfg Config) *Runner {
	r := &Runner{cfg: cfg, idle: make(chan struct{}), began: map[*Attempt]time.Duration{}}
	r.ctx, r.cancel = context.WithCancelCause(context.Background())
	r.watcher = &watcher{cfg: &r.cfg, bySession: map[string][]*watch{}}
	close(r.idle)
	return r
}

// Policy implements handler.TaskRunner.
func (r *Runner) Policy(session, name string) (handler.TaskPolicy, error) {
	if d := r.cfg.Tasks[name]; d != nil {
		return d.TaskPolicy, nil
	}
	if r.cfg.Apps != nil && wire.IsAppTask(name) {
		return r.cfg.Apps.TaskPolicy(session, name)
	}
	return handler.TaskPolicy{}, wire.Errorf(wire.Code_UNKNOWN_METHOD, "the node's build has no task %q", name)
}

// HasTasks implements handler.TaskRunner.
func (r *Runner) HasTasks() bool { return len(r.cfg.Tasks) > 0 }

// HasTask implements handler.TaskRunner.
func (r *Runner) HasTask(name string) bool { return r.cfg.Tasks[name] != nil }

// IsDraining implements handler.TaskRunner.
func (r *Runner) IsDraining() bool { return r.isDraining.Load() }

// Start implements handler.TaskRunner.
func (r *Runner) Start(info handler.TaskAttempt, done func()) {
	r.addRunning(1)
	go func() {
		defer r.addRunning(-1)
		defer done()
		def := r.cfg.Tasks[info.Name]
		if def == nil {
			def = &Definition{TaskPolicy: info.Policy, Run: r.cfg.Apps.RunTask}
		}
		r.runAttempt(info, def)
	}()
}

func (r *Runner) addRunning(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running == 0 {
		r.idle = make(chan struct{})
	}
	if r.running += n; r.running == 0 {
		close(r.idle)
	}
}

// Idle returns a channel that is closed when no attempt is running.
func (r *Runner) Idle() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.idle
}

// Stats returns the counts since the Runner was made.
func (r *Runner) Stats() Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Stats{
		Running:    r.running,
		OK:         r.ok.Load(),
		Retried:    r.retried.Load(),
		Failed:     r.failed.Load(),
		Superseded: r.superseded.Load(),
		Waited:     r.waited.Load(),
		Held:       r.held.Load(),
	}
}

// Drain makes each attempt that has steps end after its present step, and lets no further attempt begin, because the
// node's end would cut it off. The tasks continue at the next owners of their sessions.
func (r *Runner) Drain() { r.isDraining.Store(true) }

// Suspend is like Drain, but attempts also end at their next checkpoint. It is for a node whose sessions stay, so that all of
// their new tasks wait for its restart.
func (r *Runner) Suspend() {
	r.Drain()
	r.isSuspending.Store(true)
}

// Close cancels all attempts, and does not wait for them. They report nothing more: their tasks
// continue on another node when this node's incarnation has ended.
func (r *Runner) Close() {
	r.mu.Lock()
	for a, began := range r.began {
		r.cfg.Meter.RecordCutOff(meter.CutOff{
			At: r.cfg.Clock.Wall(), Session: a.Session, Identity: a.Identity, Method: meter.Method{Kind: meter.Task.String(), Name: a.Name},
			Ran: r.cfg.Clock.Now() - began, Why: meter.Shutdown,
		})
	}
	clear(r.began)
	r.mu.Unlock()
	r.cancel(errStopping)
}

// The reasons for which an attempt is cut off. Each matches the error that the attempt's context then has.
var (
	errStopping   = cancelledBy(wire.Code_SHUTTING_DOWN, "the node is stopping; the task continues on another node")
	errSuperseded = cancelledBy(wire.Code_TASK_SUPERSEDED, "the task was cancelled, or a later attempt has begun")
	errTimedOut   = &wire.Error{Code: wire.Code_TASK_LOST, Message: "the attempt has timed out", Cause: context.DeadlineExceeded}
)

func cancelledBy(code wire.Code, message string) error {
	return &wire.Error{Code: code, Message: message, Cause: context.Canceled}
}

// runAttempt runs the task's function and reports its result.
func (r *Runner) runAttempt(info handler.TaskAttempt, def *Definition) {
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(context.Canceled)
	limit := withTimeLimit(ctx, def.Timeout)
	defer limit.stop()
	traced, endSpan := startSpan(limit, r.cfg.Tracer, &info)
	a := &Attempt{Context: traced, TaskAttempt: info, reporter: newReporter(ctx, cancel, r, info)}
	a.Steps = newSteps(info, a.reporter, limit, r)
	stopWatch := r.watcher.add(ctx, cancel, &a.TaskAttempt)
	a.reporter.steps = a.Steps
	go a.reporter.sendOutputs()

	endRun := r.beginRun(a)
	result, err := r.callFunction(a, def)
	if err != nil {
		_ = a.reporter.flushOutputs() // a queued checkpoint may allow a retry; sendResult handles a failure
	}
	report, err := a.Steps.planEnd(err)
	if report.GetSteps().GetWait() != "" {
		result = nil
		err = nil
	}
	endSpan(err)
	endRun(err)
	limit.stop()
	// Committing the result ends the attempt in the log. The watcher must stop first, or it would take that for a
	// cancellation, and cancel the call that reports the result.
	stopWatch()
	if unused := a.Steps.listUnusedAnswers(); len(unused) > 0 && report.GetRetryUs() == 0 {
		r.cfg.Log.Warn("a task ends without waiting for an answer that it has got", "session", a.Session, "task", a.Name, "wait", unused[0])
	}
	reportErr := a.reporter.sendResult(report, result, err)
	if code := wire.CodeOf(reportErr); code == wire.Code_STATE_TOO_LARGE || code == wire.Code_TOO_MANY_ITEMS {
		report, err = a.Steps.planWithoutSpace(reportErr)
		reportErr = a.reporter.sendResult(report, nil, err)
	}
	r.countEnd(a.Steps.Current(), report, err, reportErr)
}

// countEnd counts and logs how an attempt has ended. err is the attempt's error, and reportErr that of its last report.
func (r *Runner) countEnd(a handler.TaskAttempt, report *wire.TaskReport, err, reportErr error) {
	log := func(level slog.Level, text string, args ...any) {
		r.cfg.Log.With("session", a.Session, "task", a.Name, "key", a.Key, "attempt", a.Number).Log(r.ctx, level, text, args...)
	}
	switch hold := report.GetSteps().GetHold(); {
	case reportErr != nil:
		r.superseded.Add(1)
		log(slog.LevelInfo, "an attempt of a task has ended without a result", "why", reportErr)
	case hold != nil:
		r.held.Add(1)
		if hold.GetLater() == 0 || hold.GetNeedsRetry() {
			log(slog.LevelError, "a task is held: see baton session show", "why", err)
		}
	case report.GetSteps().GetWait() != "":
		r.waited.Add(1)
	case report.GetPostponed():
	case report.GetSteps().GetAdvances():
		r.retried.Add(1)
		log(slog.LevelWarn, "a step failed and will not be retried", "err", err)
	case report.GetRetryUs() != 0:
		r.retried.Add(1)
		log(slog.LevelWarn, "a task failed and will be retried", "err", err, "after", time.Duration(report.GetRetryUs())*time.Microsecond)
	case err != nil:
		r.failed.Add(1)
		log(slog.LevelWarn, "a task failed and will not be retried", "err", err)
	default:
		r.ok.Add(1)
	}
}

// beginRun records, for the metrics, that an attempt's function starts. Call the returned function with the error of
// the task's function when that has returned.
func (r *Runner) beginRun(a *Attempt) (end func(error)) {
	began := r.cfg.Clock.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.began[a] = began
	return func(err error) {
		r.mu.Lock()
		delete(r.began, a)
		r.mu.Unlock()
		if IsInterruption(err) {
			return
		}
		run := meter.Run{Session: a.Session, Kind: meter.Task, Method: a.Name, Known: true, Took: r.cfg.Clock.Now() - began}
		if err != nil {
			run.Code = handler.ErrorReply(err).GetCode()
		}
		r.cfg.Meter.RecordRun(run)
	}
}

// callFunction reads the task's journal and calls its function. It turns a panic into an error.
func (r *Runner) callFunction(a *Attempt, def *Definition) (_ []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			a.LogPanic(p, debug.Stack())
			err = wire.Errorf(wire.Code_HANDLER_PANIC, "the task %q panicked: %s", a.Name, fmt.Sprint(p))
		}
	}()
	if err := a.Steps.load(a, directReader{a}); err != nil {
		return nil, err
	}
	result, err := def.Run(a)
	if err == nil && len(result) > wire.ValueBytesMax {
		return nil, wire.Errorf(
			wire.Code_VALUE_TOO_LARGE,
			"the result of a task has at most %d bytes, not %d",
			wire.ValueBytesMax,
			len(result),
		)
	}
	return result, err
}
