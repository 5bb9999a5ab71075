package handler

import (
	"cmp"
	"errors"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file has the owner's half of a task's steps; package task has the attempt's half.
//
// A waiting task has no attempt. It is only its timer, which names the wait and is due at the wait's timeout. No
// wake-up is lost, because each of these is one Write of the session's actor:
//
//	the task waits      checks the journal, marks the wait as pending, and sets the timer   journal.beginWait
//	a handler resolves  records the value, and makes the timer due                          Tx.Resolve
//	the wait times out  records the timeout, and begins the next attempt                    Tx.TimeOutWait
//
// The deadline is never stored in the journal, because only timers are shifted to the log time of another cell.

// ErrJournalFull holds a task whose journal has no space for a further outcome.
var ErrJournalFull = wire.Errorf(
	wire.Code_TOO_MANY_ITEMS,
	"a task has at most %d steps and waits, with %d bytes of results: let its result handler start it again",
	wire.JournalNamesMax,
	wire.JournalBytesMax,
)

var errHasOutcome = errors.New("the step has an outcome already")

// IsStepName reports whether a step or a wait may have the name.
func IsStepName(name string) bool {
	return name != "" && len(name) <= wire.StepNameBytesMax && utf8.ValidString(name)
}

// JournalEntry is a key of a journal, which has wire.StepPrefix or wire.WaitPrefix, with its outcome.
type JournalEntry struct {
	Key string
	Outcome
}

// ReadJournal returns the whole journal of a task, by Outcome.Order. It fails like View.Read.
func ReadJournal(from Reader, task, key string) ([]JournalEntry, error) {
	var entries []JournalEntry
	read := &wire.Read{Collection: wire.Journal(task, key), Limit: wire.PageItemsMax}
	for {
		page, err := from.Read(read)
		if err != nil {
			return nil, err
		}
		for _, item := range page.GetItems() {
			o, err := DecodeOutcome(item.GetValue())
			if err != nil {
				return nil, err
			}
			entries = append(entries, JournalEntry{item.GetKey(), o})
			read.After = item.GetKey()
		}
		if !page.GetMore() {
			slices.SortFunc(entries, func(a, b JournalEntry) int { return cmp.Compare(a.Order, b.Order) })
			return entries, nil
		}
	}
}

// journal is the journal of one task within a transaction.
type journal struct {
	tx *Tx
	id CollectionID
}

func (tx *Tx) journalOf(task *wire.TimerID) journal {
	return journal{tx, CollectionID{Name: wire.Journal(task.GetName(), task.GetKey())}}
}

// record gives a key its outcome. A key gets one outcome, for good (W1): record fails with errHasOutcome unless the key
// is new or pending. It also fails with ErrJournalFull.
func (j journal) record(key string, o Outcome) error {
	return j.tx.withItems(j.id, func(l *wire.Collection, items state.Ordered) error {
		change := &wire.ItemChange{Key: key}
		o.Order = l.GetCount() + 1
		old, exists := items.Get(key)
		if exists {
			former, err := DecodeOutcome(old)
			if err != nil {
				return err
			}
			if !former.Pending {
				return errHasOutcome
			}
			o.Order = former.Order
			o.Passed = append(former.Passed, o.Passed...)
			change.Replaced = state.Replacing(old)
		}
		change.Value = o.Encode()
		growth := len(change.Value) - len(old)
		if o.Order > wire.JournalNamesMax || growth > 0 && l.GetBytes()+uint64(growth) > wire.JournalBytesMax {
			return ErrJournalFull
		}
		j.tx.changeItem(j.id, change)
		return nil
	})
}

// checkOpen fails with errHasOutcome unless a key is new or pending.
func (j journal) checkOpen(key string) error {
	page, err := j.tx.View().Read(&wire.Read{Collection: j.id.Name, Key: key})
	for _, item := range page.GetItems() {
		if former, err := DecodeOutcome(item.GetValue()); err != nil || !former.Pending {
			return cmp.Or(err, errHasOutcome)
		}
	}
	return err
}

// recordAll records the encoded outcomes of a report. It skips the keys that have an outcome, and reports whether there
// were any.
func (j journal) recordAll(outcomes []*wire.Change) (skipped bool, _ error) {
	for _, c := range outcomes {
		o, err := DecodeOutcome(c.GetValue())
		if err == nil {
			err = j.record(c.GetKey(), o)
		}
		if err == errHasOutcome {
			skipped = true
		} else if err != nil {
			return false, err
		}
	}
	return skipped, nil
}

// beginWait completes next, the change of a task's timer, for a wait. The caller has set the timer's delay to the
// timeout. If a handler has resolved the wait since the attempt read the journal, the timer is due at once instead.
func (j journal) beginWait(steps *wire.StepReport, next *wire.TimerChange) error {
	err := j.record(steps.GetWait(), Outcome{Pending: true})
	if err == errHasOutcome {
		next.AfterUs = 0
		return nil
	}
	next.State.Waiting = steps.GetWait()
	next.State.SpansRestore = false // the mark was for an earlier wait
	return err
}

// applySteps records the steps of a report, and completes next, the change of the task's timer t. It reports whether a
// step had an outcome already, which is then kept.
func (tx *Tx) applySteps(report *wire.TaskReport, t *wire.Timer, next *wire.TimerChange) (hadOutcome bool, err error) {
	steps, j := report.GetSteps(), tx.journalOf(t.GetId())
	if hadOutcome, err = j.recordAll(steps.GetOutcomes()); err != nil {
		return false, err
	}
	if steps.GetBegins() {
		next.State.MayHaveSteps = true
	}
	if steps.GetHold() != nil {
		next.State.Kept = steps.GetHold()
	}
	if steps.GetAdvances() {
		// The next step has attempts, a time limit and a checkpoint of its own.
		next.State.Attempts = 0
		next.State.Losses = nil
		next.State.Checkpoint = nil
		next.State.CheckpointOutputs = report.GetCheckpointOutputs()
		if next.GetAttempt() != nil {
			next.State.Attempts = 1
		}
	}
	if (steps.GetAdvances() || report.GetHasCheckpoint()) && steps.GetLimitUs() != 0 {
		next.DueUs = 0
		next.AfterUs = steps.GetLimitUs()
	}
	if steps.GetWait() != "" {
		err = j.beginWait(steps, next)
	}
	return hadOutcome, err
}

// CommitStep runs a handler as a step of a task, so that the handler's changes and the step's outcome are one Write. The
// report names the step, with an outcome that lacks the result. The handler does not run if the step has an outcome.
//
// The result is the handler's reply after one byte: 1 if the task goes on, and 0 if the handler has cancelled the task
// or closed the session.
func (tx *Tx) CommitStep(report *wire.TaskReport, run func() ([]byte, error)) ([]byte, error) {
	outcomes := report.GetSteps().GetOutcomes()
	if len(outcomes) != 1 {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a commit is one step")
	}
	if err := tx.journalOf(report.GetAttempt().GetTask()).checkOpen(outcomes[0].GetKey()); err != nil {
		return nil, err
	}
	reply, err := run()
	if errors.As(err, new(PermanentError)) {
		// A reply cannot say that its error is permanent, but an application error ends the step too.
		if code, text := ClassifyError(err); code == wire.Code_HANDLER_ERROR {
			err = wire.AppError(code.Label(), text)
		}
	}
	if err != nil {
		return nil, err
	}
	if tx.isClosing() || !tx.View().IsCurrentAttempt(report.GetAttempt()) {
		return append([]byte{0}, reply...), nil
	}
	begun, err := DecodeOutcome(outcomes[0].GetValue())
	if err != nil {
		return nil, err
	}
	o := ResultOutcome(reply)
	o.Passed = begun.Passed
	outcomes[0].Value = o.Encode()
	_, err = tx.ApplyTaskReport(report)
	return append([]byte{1}, reply...), err
}

func (tx *Tx) isClosing() bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.closes
}

// Resolve gives a wait of a task its value, which is JSON, also before the wait begins. It fails with WAIT_ENDED if the
// wait has an outcome or the task has ended, so the sender learns whether the task gets the value (W5). Unless mayBeEarly
// is set, it fails with OTHER_WAIT while the task is in another wait, which may be this one under a former name. It also
// fails with BAD_KEY, VALUE_TOO_LARGE and ErrJournalFull.
func (tx *Tx) Resolve(task, taskKey, wait string, value []byte, mayBeEarly bool) error {
	t := tx.Timer(wire.TaskTimer(task, taskKey))
	switch {
	case !IsStepName(wait):
		return wire.Errorf(wire.Code_BAD_KEY, "the name of a wait has 1 to %d bytes of UTF-8", wire.StepNameBytesMax)
	case len(value) > wire.ValueBytesMax:
		return ErrValueTooLarge
	case t == nil || t.GetState().GetResult() != nil:
		return PermanentError{wire.Errorf(wire.Code_WAIT_ENDED, "cannot resolve %q: the task has ended, or was not started", wait)}
	}
	key := wire.WaitPrefix + wait
	o := ResultOutcome(value)
	o.Early = t.GetState().GetWaiting() != key
	other := t.GetState().GetWaiting()
	if o.Early && other != "" && !mayBeEarly && tx.journalOf(t.GetId()).checkOpen(key) != errHasOutcome {
		return wire.Errorf(wire.Code_OTHER_WAIT, "cannot resolve %q: the task waits for %q. If the answer may come before its wait, "+
			"pass { early: true } in TypeScript or early=True in Python, or call ResolveEarly in Go", wait, wire.StepName(other))
	}
	err := tx.journalOf(t.GetId()).record(key, o)
	if err == errHasOutcome {
		return PermanentError{wire.Errorf(wire.Code_WAIT_ENDED, "cannot resolve %q: the wait was resolved before, or has timed out", wait)}
	}
	if err != nil || o.Early {
		return err
	}
	state := CloneState(t)
	state.Waiting = ""
	return tx.ChangeTimer(&wire.TimerChange{Id: t.GetId(), KeepPayload: true, State: state})
}

// TimeOutWait records that the wait of a task whose timer is due has timed out. The caller changes the timer.
func (tx *Tx) TimeOutWait(task *wire.Timer) error {
	return tx.journalOf(task.GetId()).record(task.GetState().GetWaiting(), Outcome{Timeout: true})
}

// ReasonBytesMax bounds the reason of a hold, which is stored in the task's timer.
const ReasonBytesMax = 256

// NewHold returns the record that lists a task as failed work. Only what follows a colon in the reason may quote values.
func NewHold(cause uint64, reason string, now time.Time) *wire.FailedWork {
	return &wire.FailedWork{
		Cause:  cause,
		Error:  &wire.Reply{Code: wire.Code_TASK_HELD, Message: wire.Clip(TruncateText(reason), ReasonBytesMax)},
		WallUs: now.UnixMicro(),
	}
}
