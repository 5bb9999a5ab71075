package task

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// GroupStepsMax bounds the steps of a group, so that one report can name all of them.
const GroupStepsMax = 1000

// Steps enforces the rules for the steps and waits of one attempt, for tasks in every language. An SDK only asks, runs
// a step's function, and reports. The rules are W1 to W12 in worker/DESIGN.md.
//
// A task's function always runs from its start. For each step that has an outcome in the journal, it gets that outcome
// without running the step: that is the replay. Replay is safe only if the code asks for the same names as before, so
// nothing new may happen until the attempt has reached every name of the earlier attempts. Otherwise the task is held.
// Matching by position instead, or running a step that is missing, would repeat an effect after a step was renamed.
//
// A wait, a step that must be retried, a hold and a misuse all end the attempt: the context is cancelled, each further
// request fails, and the function's result is dropped. So code that catches such an error cannot change anything.
//
// Methods take keys, which are names with wire.StepPrefix or wire.WaitPrefix, and return encoded handler.Outcome
// values. An error from a method always means that the attempt is over. The methods are safe for concurrent use.
type Steps struct {
	reporter *reporter
	limit    *timeLimit
	runner   *Runner
	// ending is a semaphore that is held while a step ends, so that only the last step of a group advances the task.
	ending chan struct{}

	mu       sync.Mutex
	info     handler.TaskAttempt // Number, Losses and Checkpoint are those of the present step
	progress *progress           // nil until the present step has saved a new checkpoint
	replay   *replay
	examples examples
	// running has the keys of the last request that have no outcome yet. The value is the error of a step that has
	// failed, and that the next attempt runs again.
	running      map[string]error
	stepAttempts uint32 // the limit for the steps of the last request, or 0
	isGroup      bool   // the last request has several steps
	outside      use    // how the task has used its session outside a step, if it has
	isLeaving    bool
	over         error // why the attempt has ended early; it replaces the result of the task's function
}

func newSteps(info handler.TaskAttempt, r *reporter, limit *timeLimit, runner *Runner) *Steps {
	return &Steps{
		reporter: r,
		limit:    limit,
		runner:   runner,
		ending:   make(chan struct{}, 1),
		info:     info,
		replay:   newReplay(nil),
		examples: examplesByLanguage["go"],
		running:  map[string]error{},
	}
}

// SetLanguage selects the language of the code that errors show: "go", which is the default, "python" or "typescript".
// Any other language gets TypeScript.
func (s *Steps) SetLanguage(language string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.examples = cmp.Or(examplesByLanguage[language], examplesByLanguage["typescript"])
}

// Current returns the attempt as the present step sees it. Each step counts its own attempts and losses, and has its
// own checkpoint.
func (s *Steps) Current() handler.TaskAttempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.info
}

// Err returns why the steps have ended the attempt, or nil.
func (s *Steps) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.over
}

// Leave makes the attempt end before its next new step, which another attempt then runs. So a deploy waits for one
// step at most.
func (s *Steps) Leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isLeaving = true
}

// TakePage returns up to about a mebibyte of the outcomes that the attempt has not handed out yet, by key. The task may
// use them without asking, but must then call Replay before it does anything else.
func (s *Steps) TakePage() map[string]json.RawMessage {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replay.takePage()
}

// Reached returns the names of the steps and waits that earlier attempts have reached, which the caller must not modify.
func (s *Steps) Reached() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replay.reached
}

// Replay checks the keys for which the task has used an outcome from TakePage.
func (s *Steps) Replay(keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replay.hasNew(keys) {
		return s.end(wire.Errorf(wire.Code_BAD_REQUEST, "the app has replayed a step that has no outcome"))
	}
	return s.checkRequest(keys)
}

// Answer says how a task continues with a step. If IdempotencyKey is set, the task runs the step and calls End.
// Otherwise the step has ended before, and Outcome is set unless TakePage has returned it.
type Answer struct {
	Outcome        json.RawMessage
	IdempotencyKey string
}

// Begin asks for one step, or for a group of steps that run together. It returns an answer for each key. attempts limits
// the attempts of these steps, unless it is 0.
func (s *Steps) Begin(keys []string, attempts uint32) ([]Answer, error) {
	answers, mustReport, err := s.begin(keys, attempts)
	if !mustReport {
		return answers, err
	}
	if _, err := s.reporter.sendAfterOutputs(&wire.TaskReport{Steps: &wire.StepReport{Begins: true}}); err != nil {
		return nil, s.abort(err)
	}
	return answers, nil
}

// begin also returns whether the session must learn that a step begins: because the task's limit of attempts no longer applies
// even if this attempt is lost, or because operators would see a hold that is over until the step has ended.
func (s *Steps) begin(keys []string, attempts uint32) (answers []Answer, mustReport bool, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkRequest(keys); err != nil {
		return nil, false, err
	}
	if len(keys) > GroupStepsMax {
		return nil, false, s.end(misusef("a group has at most %d steps, not %d: use several groups", GroupStepsMax, len(keys)))
	}
	if s.replay.hasNew(keys) {
		if s.isLeaving || s.runner.isDraining.Load() {
			return nil, false, s.end(PostponedError{After: time.Millisecond})
		}
		if attempts != 0 && s.usedAttempts() > attempts && !s.info.Hold.GetPastReplay() {
			return nil, false, s.end(errLastAttemptLost)
		}
		mustReport = s.info.Policy.Attempts != 0 && !s.info.HasSteps
		s.info.HasSteps = true
		if s.info.Hold != nil && !s.info.Hold.GetPastReplay() {
			mustReport = true
			s.info.Hold = nil
		}
	}
	s.isGroup, s.stepAttempts = len(keys) > 1, attempts
	answers = make([]Answer, len(keys))
	for i, key := range keys {
		if s.replay.hasOutcome(key) {
			answers[i].Outcome = s.replay.takeOutcome(key)
			continue
		}
		sum := sha256.Sum256([]byte(s.info.Fence().IdempotencyKey() + key))
		answers[i].IdempotencyKey = hex.EncodeToString(sum[:16])
		s.running[key] = nil
	}
	return answers, mustReport, nil
}

// checkRequest ends the attempt unless the task may now ask for the keys. s.mu is held.
func (s *Steps) checkRequest(keys []string) error {
	if err := cmp.Or(s.over, s.limit.cutOff()); err != nil || len(keys) == 0 {
		return err
	}
	if len(s.running) > 0 {
		return s.end(s.examples.errOverlap(s.firstRunning(), keys[0]))
	}
	if s.outside != "" {
		return s.end(s.examples.errOutside(s.outside, keys[0]))
	}
	for _, key := range keys {
		if !handler.IsStepName(wire.StepName(key)) {
			return s.end(errBadName(key))
		}
		if !s.replay.reach(key) {
			return s.end(errRepeated(key))
		}
	}
	if !s.replay.hasNew(keys) {
		return nil
	}
	if missed := s.replay.firstExpected(); missed != "" {
		asked := keys[slices.IndexFunc(keys, func(key string) bool { return !s.replay.hasOutcome(key) })]
		return s.end(holdf("the code asks for %s, but has not passed %s, which the task has reached before",
			describeKey(asked), describeKey(missed)))
	}
	if len(s.replay.names) > wire.JournalNamesMax {
		return s.end(holdf("%s", wire.AsError(handler.ErrJournalFull).Message))
	}
	return nil
}

func (s *Steps) firstRunning() string { return slices.Min(slices.Collect(maps.Keys(s.running))) }

// end ends the attempt for a reason, unless it is over. It returns the first reason. s.mu is held.
func (s *Steps) end(reason error) error {
	if s.over == nil {
		s.over = reason
		s.limit.cancel(reason)
	}
	return s.over
}

// abort is end for a caller that does not hold s.mu.
func (s *Steps) abort(reason error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.end(reason)
}

// RefuseArgument holds the task because the SDK has refused an argument of a step with err. The task must not take that
// for a failure of the step.
func (s *Steps) RefuseArgument(err error) error {
	return s.abort(misusef("a step has an invalid argument: %v", err))
}

// RefuseOverlap ends the attempt because the task has begun the second key while the first was still running. An empty
// second key means that the task has returned instead. SDKs report this, because the node sees their requests one by one.
func (s *Steps) RefuseOverlap(first, second string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if second == "" {
		return s.end(s.examples.errUnfinished(first))
	}
	return s.end(s.examples.errOverlap(first, second))
}

// Hold holds the task because the outcome of a key does not fit the type that the task's code expects.
func (s *Steps) Hold(key, why string) error {
	return s.abort(holdf("the code cannot read the outcome of %s: %s", describeKey(key), why))
}

// HoldUnreadable holds the task, also one without steps, because its code cannot read its input or its checkpoint.
func (s *Steps) HoldUnreadable(why error) error {
	return s.abort(holdf("the code %s", wire.AsError(why).Message))
}

// use is a way in which a task uses its session, in the words of an error.
type use string

const (
	useRead       use = "reads the session"
	useCall       use = "calls a handler"
	useEmit       use = "emits"
	useSend       use = "sends to a stream"
	useCheckpoint use = "saves a checkpoint"
)

// noteUse must be called before the task uses its session. Outside a step, that is allowed only after the last step.
func (s *Steps) noteUse(u use) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.over != nil:
		return s.over
	case len(s.running) == 0:
		s.outside = u
		if missed := s.replay.firstExpected(); missed != "" {
			return s.end(s.examples.errOutside(u, missed))
		}
	case s.isGroup && u != useRead && u != useCall: // outputs and checkpoints have one sequence for the whole task
		return s.end(s.examples.errInGroup(u))
	}
	return nil
}

// End reports the result of a step, which is JSON or empty, or its failure. It returns the outcome when that is
// committed. It returns no outcome for a step of a group that will be tried again; the attempt then ends with the
// group's last step.
func (s *Steps) End(key string, result []byte, failure error) (json.RawMessage, error) {
	s.ending <- struct{}{}
	defer func() { <-s.ending }()
	if failure == nil && len(result) > wire.ValueBytesMax {
		failure = wire.Errorf(
			wire.Code_VALUE_TOO_LARGE,
			"the result of %s has %d bytes, and may have %d",
			describeKey(key),
			len(result),
			wire.ValueBytesMax,
		)
	}
	mustRecord, isLast, err := s.checkEnd(key, failure)
	if !mustRecord {
		return nil, err
	}
	o := handler.ResultOutcome(result)
	if failure != nil {
		o = handler.ErrorOutcome(failure)
	}
	if isLast {
		s.limit.pause()
	}
	err = s.record(s.newReport(key, o, isLast))
	return o.Encode(), s.finishStep(key, err)
}

// checkEnd reports whether a step that has returned gets an outcome now, and whether it completes its request.
func (s *Steps) checkEnd(key string, failure error) (mustRecord, isLast bool, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A step that was cut off has failed, whatever it returns (T3). It stays running, for planEnd.
	if err := cmp.Or(s.over, s.limit.cutOff()); err != nil {
		return false, false, err
	}
	if former, ok := s.running[key]; !ok || former != nil {
		return false, false, s.end(wire.Errorf(wire.Code_BAD_REQUEST, "the app has ended %s, which is not running", describeKey(key)))
	}
	if failure == nil || s.isFinal(failure) {
		return true, len(s.running) == 1, nil
	}
	s.running[key] = failure
	return false, false, s.endIfAllFailed()
}

// endIfAllFailed ends the attempt if only steps that must be tried again are left of the last request. s.mu is held.
func (s *Steps) endIfAllFailed() error {
	if len(s.running) == 0 || slices.Contains(slices.Collect(maps.Values(s.running)), nil) {
		return nil
	}
	return s.end(s.running[s.firstRunning()])
}

func (s *Steps) newReport(key string, o handler.Outcome, advances bool) *wire.TaskReport {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &wire.TaskReport{Steps: &wire.StepReport{
		Outcomes: []*wire.Change{s.newItem(key, o)},
		Advances: advances,
		LimitUs:  uint64((s.limit.limit + handler.ReportGrace).Microseconds()),
	}}
}

// newItem returns an item for the journal, which also records the early waits that the task has passed. s.mu is held.
func (s *Steps) newItem(key string, o handler.Outcome) *wire.Change {
	o.Passed = s.replay.nextPassed()
	return &wire.Change{Key: key, Value: o.Encode()}
}

// record commits a report with an outcome.
func (s *Steps) record(report *wire.TaskReport) error {
	reply, err := s.reporter.sendAfterOutputs(report)
	receipt := &wire.TaskReceipt{}
	if err == nil {
		err = proto.Unmarshal(reply, receipt)
	}
	if receipt.GetHadOutcome() { // a commit has taken effect although its call failed; the next attempt replays it
		return PostponedError{After: time.Millisecond}
	}
	return err
}

// finishStep notes that a step has its outcome in the journal, or ends the attempt if recording it has failed with err.
func (s *Steps) finishStep(key string, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		return s.end(err)
	}
	delete(s.running, key)
	s.replay.dropPassed()
	if len(s.running) == 0 {
		s.info.Number = 1
		s.info.Losses = nil
		s.info.Hold = nil
		s.info.Checkpoint = nil
		s.reporter.setAttemptNumber(1)
		s.progress = nil
		s.limit.renew()
	}
	return cmp.Or(s.over, s.endIfAllFailed())
}

// Commit is a step that runs a handler of the session. The handler's changes and the step's outcome are one Write, so
// the handler takes effect once in all attempts. An error with the application's own code is the handler's answer, and
// is not retried. A refusal by Baton holds the task. The outcome is nil if TakePage has returned it.
func (s *Steps) Commit(key, method string, payload []byte) (json.RawMessage, error) {
	answers, err := s.Begin([]string{key}, 0)
	if err != nil {
		return nil, err
	}
	if answers[0].IdempotencyKey == "" {
		return answers[0].Outcome, nil
	}
	report := s.newReport(key, handler.Outcome{}, true)
	reply, err := s.callHandler(report, method, payload)
	switch code := wire.CodeOf(err); {
	case code == wire.Code_APPLICATION_ERROR:
		return s.End(key, nil, handler.PermanentError{Err: err})
	case code == wire.Code_HANDLER_ERROR, code == wire.Code_HANDLER_PANIC, code == wire.Code_HANDLER_TIMEOUT:
		return s.End(key, nil, err)
	case code == wire.Code_APP_CRASHED:
		return nil, s.abort(LostError{Err: err})
	case err != nil:
		return nil, s.abort(holdf("Baton cannot commit %s: %v", describeKey(key), err))
	case len(reply) == 0 || reply[0] == 0: // see handler.Tx.CommitStep
		s.reporter.cancel(errSuperseded)
		return nil, errSuperseded
	}
	return handler.ResultOutcome(reply[1:]).Encode(), s.finishStep(key, nil)
}

// callHandler makes the call of a commit. Like a report, the call waits while the session has no space for it.
func (s *Steps) callHandler(report *wire.TaskReport, method string, payload []byte) ([]byte, error) {
	r := s.reporter
	report.Attempt = r.info.Ref
	report.CheckpointOutputs = r.countOutputs()
	call, err := encodeCall(&wire.TaskCall{Attempt: r.info.Ref, Method: method, Payload: payload, Step: report})
	for err == nil {
		var reply []byte
		if reply, err = r.cfg.Call(s.limit, r.info.Session, wire.TaskCallMethod, call); !isLackOfSpace(err) {
			return reply, err
		}
		err = env.Sleep(s.limit, r.cfg.Clock, noSpaceRetry)
	}
	return nil, err
}

// Wait returns the outcome of a wait, which is nil if TakePage has returned it. If the wait has no outcome, the attempt
// ends, and the task runs again when a handler has resolved the wait or the timeout has passed.
func (s *Steps) Wait(key string, timeout time.Duration) (json.RawMessage, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Only a task in Go gets here after it has begun to wait: in a second goroutine, or because it has ignored the error.
	if first, ok := s.over.(waiting); ok {
		s.over = s.examples.errOverlap(first.key, key)
	}
	if err := s.checkRequest([]string{key}); err != nil {
		return nil, err
	}
	if s.replay.hasOutcome(key) {
		return s.replay.takeOutcome(key), nil
	}
	if timeout > wire.AlarmDelayMax {
		return nil, s.end(misusef("%s has a timeout of %v, but a wait lasts at most ten years", describeKey(key), timeout))
	}
	return nil, s.end(waiting{key, timeout})
}

// load reads the task's journal. It must return before the task's function begins.
func (s *Steps) load(ctx context.Context, from handler.Reader) error {
	if !s.info.HasJournal {
		return nil
	}
	entries, err := handler.ReadJournal(from, s.info.Name, s.info.Key)
	if err != nil {
		return cmp.Or(context.Cause(ctx), error(PostponedError{After: noSpaceRetry}))
	}
	s.replay = newReplay(entries)
	return nil
}

// listUnusedAnswers returns the sorted names of the waits that a handler has resolved, and that the task has not reached.
func (s *Steps) listUnusedAnswers() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.replay.early)) {
		names = append(names, wire.StepName(key))
	}
	return names
}
