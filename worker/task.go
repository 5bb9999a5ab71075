package worker

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// A task is a timer whose payload is the task's input. Each event sets the timer again:
//
//	event                     the timer is then due         by
//	a handler starts the task at once                       Tx.StartTask
//	an attempt begins         when the attempt times out    alarmRun.advanceTask
//	a new checkpoint          after the whole timeout       Tx.ApplyTaskReport
//	a step ends               when the next step times out  Tx.ApplyTaskReport
//	a wait begins             when the wait times out       Tx.ApplyTaskReport
//	a handler resolves it     at once                       Tx.Resolve
//	the attempt fails         after the backoff             Tx.ApplyTaskReport
//	the task ends             at once, for its result       Tx.ApplyTaskReport, alarmRun.advanceTask
//
// The result handler then runs like the handler of any alarm. An attempt runs on the node that owned
// the session when the attempt began, and reports to the current owner by node calls. See
// store/state/timers.go for the rules that the log enforces.

// streamTaskAttempts is the default limit for a task that feeds a stream, because a person waits for it.
const streamTaskAttempts = 5

// hasLostRunner reports whether a timer is a task whose current attempt runs on an incarnation that has ended,
// according to the local replica. The next attempt is then due at once.
func (w *Worker) hasLostRunner(a *wire.Timer) (lost bool) {
	if runner := a.GetAttempt().GetRunner(); runner != nil {
		w.cfg.View(func(st *state.Reader) {
			lost = st.Index() >= a.GetSet()>>state.PositionBits && !st.Cells().IsValidCaller(runner)
		})
	}
	return lost
}

var (
	errCannotStart = handler.NotRunError{Err: wire.Errorf(wire.Code_RETRY, "this node is stopping")}
	errTaskQueued  = handler.NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the task waits for its turn")}
)

func (w *Worker) checkAttempts(session string) {
	if w.cfg.Tasks != nil {
		w.cfg.Tasks.CheckAttempts(session)
	}
}

// groupOfTask returns the group in whose share a task runs. The opener stands in for ticks, hooks and back ends, because a
// user can cause their tasks too.
func (a *activation) groupOfTask(t *wire.Timer) taskGroup {
	return taskGroup{cmp.Or(t.Caller(), wire.UserKey(a.opener)), t.GetId().GetName()}
}

// reserveAttempt takes the memory for a task's next attempt. It fails with errCannotStart or errTaskQueued.
func (b *batch) reserveAttempt(t *wire.Timer, journal *wire.Collection) error {
	if b.s.w.cfg.Tasks.IsDraining() {
		return errCannotStart
	}
	bytes := attemptBytes + len(t.GetPayload()) + len(t.GetState().GetCheckpoint()) + int(journal.GetBytes())
	b.attempt = b.s.w.taskQueue.acquire(b.s.id, b.act.groupOfTask(t), bytes)
	if b.attempt == nil {
		return errTaskQueued
	}
	return nil
}

// findCollection returns the collection with a name, or nil.
func findCollection(collections []*wire.Collection, name string) *wire.Collection {
	for _, c := range collections {
		if c.GetName() == name {
			return c
		}
	}
	return nil
}

// feedsStream reports whether a timer has a task for which the client of an open stream waits.
func (c *committed) feedsStream(task *wire.Timer) bool {
	return slices.ContainsFunc(c.timers, func(t *wire.Timer) bool {
		return t.GetId().IsStream() && t.GetState().GetStream().GetEnd() == nil && task.FeedsStream(t.GetId().GetKey())
	})
}

// hasGivenUpUnnoticed reports whether a timer has a task that has used up its attempts, and has no result handler.
func (w *Worker) hasGivenUpUnnoticed(session string, t *wire.Timer) bool {
	if !t.GetState().GetHasGivenUp() || w.cfg.Tasks == nil {
		return false
	}
	limits, _ := w.cfg.Tasks.Policy(session, t.GetId().GetName())
	return limits.LacksDone
}

// advanceTask returns the Write for a task that is due and has no result yet. Normally the Write begins the next attempt,
// which starts once the Write is committed. After a lost attempt it may end or hold the task instead. advanceTask fails with a
// handler.NotRunError if this node cannot run the attempt now.
func (run *alarmRun) advanceTask(b *batch, r *request) (*wire.Write, error) {
	w, state := b.s.w, run.state
	name, key := run.alarm.GetId().GetName(), run.alarm.GetId().GetKey()
	limits, err := w.cfg.Tasks.Policy(b.s.id, name)
	if err != nil {
		return run.awaitHandler(b.s, r, err)
	}
	state.HasFedStream = state.GetHasFedStream() || b.state.feedsStream(run.alarm) // the limit outlasts the stream
	if limits.Attempts == 0 && state.HasFedStream {
		limits.Attempts = streamTaskAttempts
	}
	lost := run.alarm.GetAttempt() != nil
	state.Failures, state.AwaitsRestart = 0, false
	if state.GetKept().GetError().GetCode() != wire.Code_TASK_HELD && !state.GetKept().GetPastReplay() {
		state.Kept = nil // it was listed because it could not begin
	}
	next := &wire.TimerChange{Id: run.alarm.GetId(), KeepPayload: true}
	write := &wire.Write{Timers: []*wire.TimerChange{next}}
	journal := findCollection(b.act.collections, wire.Journal(name, key))
	hasJournal := journal != nil
	countLoss := func(*wire.Result) {
		if lost {
			w.counters.add(TaskLost)
			w.cfg.Logger.Warn(
				"an attempt of a task timed out, or its node was lost",
				"session", b.s.id,
				"task", name,
				"key", key,
				"runner", run.alarm.GetAttempt().GetRunner().GetWorker(),
			)
		}
	}
	next.State, run.committed = state, countLoss
	isPlain := !hasJournal && !state.GetMayHaveSteps()
	if isPlain && limits.IsLast(state.GetAttempts()-state.GetLosses().GetExcused()) {
		state.Result = handler.ErrorReply(
			wire.Errorf(wire.Code_TASK_LOST, "attempt %d, the last, timed out or its node was lost", state.GetAttempts()),
		)
		state.Checkpoint, state.CheckpointOutputs, state.Kept, state.HasGivenUp = nil, 0, nil, true
		return write, nil
	}
	if lost && run.noteLoss(w) {
		next.AfterUs = heldUS
		return write, nil
	}
	wait := state.GetWaiting()
	state.Waiting = ""
	if err := b.reserveAttempt(run.alarm, journal); err != nil {
		return nil, err
	}
	// Begin the next attempt. The timer is due again when that attempt times out.
	state.Attempts++
	next.AfterUs = microseconds(limits.Timeout + handler.ReportGrace)
	next.Attempt = &wire.Attempt{Runner: b.act.owner, Token: wire.UniquePosition(w.router.OwnCell(), run.alarm.GetSet())}
	switch {
	case wait != "":
		if write.Collections, err = run.timeOutWait(b); err != nil {
			return nil, err
		}
	case state.GetAttempts() > 1 && state.GetKept() == nil, state.GetKept().GetPastReplay(): // a replay emits nothing
		write.Pushes = [][]byte{
			topic.EncodeOutput(
				name,
				topic.Output{Key: key, Attempt: int(state.GetAttempts()), Index: state.GetCheckpointOutputs(), Discard: true},
			),
		}
		write.Collections = keepDiscard(b.act.collections, wire.OutputList(name, key))
	}
	run.committed = func(res *wire.Result) {
		countLoss(res)
		b.s.keepActive() // otherwise reading the journal would cost a marker, and the first report another activation
		w.cfg.Tasks.Start(handler.TaskAttempt{
			Session:     b.s.id,
			Name:        name,
			Key:         key,
			Policy:      limits,
			Traceparent: state.GetTraceparent(),
			Identity:    b.act.opener,
			Epoch:       b.act.epoch,
			Cause:       state.GetCause(),
			Number:      state.GetAttempts(),
			Ref: &wire.AttemptRef{
				Task:  next.GetId(),
				Token: next.GetAttempt().GetToken(),
			},
			Runner:      b.act.owner,
			Index:       logIndexOf(res),
			Losses:      state.GetLosses(),
			Earlier:     state.GetEarlierFailures(),
			Input:       run.alarm.GetPayload(),
			Checkpoint:  state.GetCheckpoint(),
			Outputs:     state.GetCheckpointOutputs(),
			HasJournal:  hasJournal,
			HasSteps:    !isPlain,
			Hold:        state.GetKept(),
			NotePayload: b.attempt.notePayload,
		}, b.attempt.release)
		b.attempt = nil
	}
	return write, nil
}

// noteLoss records in the state of a task that its attempt was lost. It reports whether the task must wait for an operator.
func (run *alarmRun) noteLoss(w *Worker) (needsRetry bool) {
	state, reason := run.state, "its attempts hang, or are lost"
	if w.hasLostRunner(run.alarm) {
		state.Losses = cmp.Or(state.Losses, &wire.TaskLosses{})
		state.Losses.Nodes++
	}
	needsRetry = state.GetLosses().GetNodes() >= handler.ListedAfter
	if needsRetry {
		reason = "node after node was lost while it ran"
	} else if state.GetAttempts()-state.GetLosses().GetExcused() < handler.ListedAfter || state.GetKept() != nil {
		return false
	}
	state.Kept = handler.NewHold(state.GetCause(), reason, w.cfg.Wall())
	state.Kept.PastReplay, state.Kept.NeedsRetry = true, needsRetry
	return needsRetry
}

// spansRestore reports whether a timer is due for the timeout of a wait that began before the jump after a restore.
func spansRestore(t *wire.Timer) bool {
	return t.GetState().GetSpansRestore() && t.GetState().GetWaiting() != ""
}

// correctWait returns the Write that gives a wait the time back that the jump after a restore has taken from it; see
// state.Reader.CorrectWait. If log time has not jumped, the wait stays due. It fails with a handler.NotRunError.
func (run *alarmRun) correctWait(w *Worker) (*wire.Write, error) {
	if w.cfg.CatchUp != nil { // the estimate of log time may include a jump that the replica lacks
		ctx, cancel := context.WithTimeout(w.ctx, w.cfg.StallAfter)
		defer cancel()
		if err := w.cfg.CatchUp(ctx); err != nil {
			return nil, handler.NotRunError{Err: err}
		}
	}
	next := setAlarmAgain(run.alarm.GetId(), run.state, 0)
	w.cfg.View(func(st *state.Reader) { next.DueUs = st.CorrectWait(run.alarm).GetDueUs() })
	next.State.SpansRestore = false
	return &wire.Write{Timers: []*wire.TimerChange{next}}, nil
}

// timeOutWait returns the change of the journal of a task whose wait has timed out. It fails with a handler.NotRunError.
func (run *alarmRun) timeOutWait(b *batch) ([]*wire.CollectionChange, error) {
	tx := b.over.Begin(handler.Request{})
	err := tx.TimeOutWait(run.alarm)
	tx.End()
	if err != nil {
		tx.Discard()
		return nil, handler.NotRunError{Err: err}
	}
	w, err := tx.Keep()
	return w.GetCollections(), err
}

// applyTaskReport applies a running task's report of output, a checkpoint or its result to the session. It is the
// handler of the built-in method wire.TaskReportMethod, and returns an encoded wire.TaskReceipt.
func (w *Worker) applyTaskReport(tx *handler.Tx, r *request, payload []byte) ([]byte, error) {
	report := &wire.TaskReport{}
	if err := proto.Unmarshal(payload, report); err != nil || report.GetAttempt() == nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "invalid task report")
	}
	r.report = report.GetAttempt()
	w.skipNeedlessRenewal(tx, report)
	receipt, err := tx.ApplyTaskReport(report)
	if err != nil {
		return nil, err
	}
	return proto.Marshal(receipt)
}

// onlyEndsAttempt reports whether a request is the last report of an attempt, and its Write stores nothing but what fits
// the free bytes of the task's timer. A full budget must not refuse that Write for the bytes of its reply: the attempt
// would time out, and a task that has finished would run again.
func (r *request) onlyEndsAttempt(w *wire.Write) bool {
	if r.origin != handler.FromNode || r.external != nil || r.method != wire.TaskReportMethod || len(w.GetTimers()) != 1 {
		return false
	}
	changesItems := slices.ContainsFunc(w.GetCollections(), func(c *wire.CollectionChange) bool { return len(c.GetItems()) > 0 })
	t := w.GetTimers()[0]
	return !changesItems && len(w.GetPushes()) == 0 &&
		t.GetId().IsTask() && t.GetAttempt() == nil && proto.Size(t.GetState()) <= state.TimerStateFreeBytes
}

// skipNeedlessRenewal removes the next step's time limit from a report if the task's timer is due nearly that late
// already. Steps in quick succession then leave the timer alone, which saves each replica a row and its indexes. The
// difference is taken from handler.ReportGrace, so the step has its whole time.
func (w *Worker) skipNeedlessRenewal(tx *handler.Tx, report *wire.TaskReport) {
	limitUS := report.GetSteps().GetLimitUs()
	if limitUS == 0 {
		return
	}
	dueUS := tx.Timer(report.GetAttempt().GetTask()).GetDueUs()
	if dueUS+microseconds(handler.ReportGrace/5) >= w.cfg.LogTime()+limitUS {
		report.Steps.LimitUs = 0
	}
}

// keepDiscard returns the change that appends a Write's only push to the named list, which stores a task's output. That
// push tells clients to discard the output since the last checkpoint, and clients that read the list later must see it
// too. It returns nil if the task has no stored output.
func keepDiscard(collections []*wire.Collection, list string) []*wire.CollectionChange {
	l := findCollection(collections, list)
	if l == nil {
		return nil
	}
	number := l.GetLast() + 1
	return []*wire.CollectionChange{{Name: list, List: true, Last: number, Items: []*wire.ItemChange{{Key: wire.ListKey(number), Push: 1}}}}
}

// unwrapTaskCall handles a call that a running task makes to its own session (wire.TaskCallMethod). It replaces the
// request's method and payload by those of the wrapped call, and notes the task's attempt. An invalid call gets an
// error as its outcome.
func (r *request) unwrapTaskCall() {
	call := &wire.TaskCall{}
	if proto.Unmarshal(r.payload, call) != nil || call.GetAttempt() == nil || wire.IsReservedMethod(call.GetMethod()) {
		r.outcome = r.failWith(wire.Errorf(wire.Code_BAD_REQUEST, "a task can call only the application's methods")).Reply
		return
	}
	r.method, r.payload, r.attemptRef = call.GetMethod(), call.GetPayload(), call.GetAttempt()
	r.step = call.GetStep()
}

// checkAttempt fails with TASK_SUPERSEDED if a call comes from an attempt of a task that is no longer the current
// attempt. Otherwise it makes the call's Write name the attempt, so that the store checks the same.
func (r *request) checkAttempt(tx *handler.Tx) error {
	if r.attemptRef != nil && !tx.View().IsCurrentAttempt(r.attemptRef) {
		return wire.Errorf(wire.Code_TASK_SUPERSEDED, "%s", handler.RefusalMessage(wire.Code_TASK_SUPERSEDED))
	}
	r.report = r.attemptRef
	return nil
}

// causeOf returns the number from which the idempotency keys of a task derive, or 0 if the session has no such task.
func (a *activation) causeOf(task *wire.TimerID) uint64 {
	for _, t := range a.timers {
		if t.GetId().Equal(task) {
			return t.GetState().GetCause()
		}
	}
	return 0
}

// logIndexOf returns the index of the log entry that holds the command with the result res.
func logIndexOf(res *wire.Result) uint64 { return res.GetPosition() >> state.PositionBits }
