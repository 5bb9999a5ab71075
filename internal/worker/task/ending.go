package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

const (
	// holdBackoff is the pause before a held task is tried again. It doubles with each try, as handler.Backoff says.
	holdBackoff = time.Second
	// briefBytesMax bounds the reason of a hold, which is stored in the task's timer, and the errors of the steps that
	// were cut off together.
	briefBytesMax = 256
)

// waiting ends an attempt whose task has begun a wait.
type waiting struct {
	key     string
	timeout time.Duration
}

func (w waiting) Error() string {
	return fmt.Sprintf("the task has begun %s, and runs again afterwards", describeKey(w.key))
}

func (waiting) Unwrap() error { return context.Canceled }

// held ends an attempt whose code does not fit the task's journal.
type held struct{ reason string }

func holdf(format string, args ...any) error { return held{fmt.Sprintf(format, args...)} }

func (h held) Error() string { return "the task is held: " + h.reason }

// IsInterruption reports whether an attempt that has ended with err has neither failed nor succeeded: its task waits,
// is held, or is postponed.
func IsInterruption(err error) bool {
	return errors.As(err, new(waiting)) || errors.As(err, new(held)) || isPostponed(err)
}

// planEnd returns the last report of an attempt whose function has returned err, and the error that counts instead. The
// caller adds the result to the report.
func (s *Steps) planEnd(err error) (*wire.TaskReport, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isLost := errors.As(err, new(LostError)) || isPostponed(err)
	missed := s.replay.firstExpected()
	switch cutOff := s.limit.cutOff(); {
	case s.over != nil:
		err = s.over
		isLost = isPostponed(err)
	case isLost: // the error decides whether the attempt counts
	case cutOff != nil:
		// An attempt that was cut off has failed, whatever its function returns (T3). Much code returns nil when its
		// context ends, and half of the work would then pass for the task's result.
		err = cutOff
	case missed != "" && err != nil:
		err = holdf("the code fails before %s, which the task has reached before: %v", describeKey(missed), err)
	case missed != "":
		err = holdf("the code returns before %s, which the task has reached before", describeKey(missed))
	case err == nil && len(s.running) > 0:
		err = s.refuse(s.examples.errUnfinished(s.firstRunning()))
	}

	switch reason := err.(type) {
	case waiting:
		steps := &wire.StepReport{Wait: reason.key, Advances: true}
		if len(s.replay.passed) > 0 {
			steps.Outcomes = []*wire.Change{s.newItem(reason.key, handler.Outcome{Pending: true})}
		}
		return &wire.TaskReport{Steps: steps, RetryUs: delayUS(reason.timeout)}, err
	case held:
		return s.planHold(reason), err
	}
	report := planRetry(&s.info, err)
	switch {
	case len(s.running) == 0:
	case report.GetRetryUs() != 0:
		// The steps may have had their effects, so code that no longer has them must not go on.
		report.Steps = &wire.StepReport{Outcomes: s.describeRunning(handler.Outcome{Pending: true})}
	case !isLost && s.over == nil:
		// The last attempt of these steps has timed out or panicked. The next attempt of the task gets that error.
		o := handler.ErrorOutcome(err)
		o.Error.Message = wire.Clip(o.Error.Message, briefBytesMax)
		report.Steps = &wire.StepReport{Outcomes: s.describeRunning(o), Advances: true}
		report.RetryUs = 1
	}
	return report, err
}

// describeRunning returns the same outcome for each step that has none yet. s.mu is held.
func (s *Steps) describeRunning(o handler.Outcome) (outcomes []*wire.Change) {
	for _, key := range slices.Sorted(maps.Keys(s.running)) {
		outcomes = append(outcomes, s.newItem(key, o))
	}
	return outcomes
}

// planHold returns the report that holds the task. s.mu is held.
func (s *Steps) planHold(h held) *wire.TaskReport {
	hold := &wire.FailedWork{
		Cause:  s.info.Cause,
		Error:  &wire.Reply{Code: wire.Code_TASK_HELD, Message: wire.Clip(handler.TruncateText(h.reason), briefBytesMax)},
		WallUs: s.reporter.cfg.Clock.Wall().UnixMicro(),
	}
	if former := s.info.Hold; former != nil {
		hold.WallUs = former.GetWallUs()
		hold.Later = former.GetLater() + 1
	}
	pause := handler.Backoff(holdBackoff, uint32(hold.Later)+1, s.info.Session)
	return &wire.TaskReport{Steps: &wire.StepReport{Hold: hold}, Postponed: true, RetryUs: delayUS(pause)}
}

func isPostponed(err error) bool { return errors.As(err, new(PostponedError)) }

// planRetry returns the last report of an attempt that has ended with err, which is nil after a success. If the task is
// to be tried again, the report has the delay until then. The caller adds the attempt's result.
func planRetry(a *handler.TaskAttempt, err error) *wire.TaskReport {
	report, losses, after := &wire.TaskReport{}, a.Losses, time.Duration(0)
	if postponed, ok := errors.AsType[PostponedError](err); ok {
		return &wire.TaskReport{Postponed: true, RetryUs: delayUS(postponed.After)}
	}
	if lost, ok := errors.AsType[LostError](err); ok {
		report.Losses, losses, after = lost.Losses, lost.Losses, lost.After
	}
	if used := a.Number - losses.GetExcused(); err != nil && used < a.Policy.Attempts && !isPermanent(err) {
		report.RetryUs = delayUS(cmp.Or(after, handler.Backoff(a.Policy.Backoff, used, a.Session)))
	}
	return report
}

// delayUS returns a delay for wire.TaskReport.RetryUs, which must not be 0.
func delayUS(d time.Duration) uint64 { return uint64(max(d.Microseconds(), 1)) }
