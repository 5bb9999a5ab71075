package task

import (
	"bytes"
	"cmp"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// progress is what an attempt knows of its checkpoints in the present step.
type progress struct {
	checkpoint   []byte           // the last that was committed
	formerLosses *wire.TaskLosses // those before the attempt's first checkpoint; never nil
}

// sendReport is reporter.send, and lets a new checkpoint restart the time limit and the count of attempts. The
// attempts keep their numbers, and the earlier ones are excused. They count again if the attempt returns to the checkpoint
// at which it began, so that a task which always starts over, and fails at the same place, still ends.
func (s *Steps) sendReport(report *wire.TaskReport) (receipt []byte, _ error) {
	s.mu.Lock()
	info := s.info
	last := cmp.Or(s.progress, &progress{info.Checkpoint, cmp.Or(info.Losses, &wire.TaskLosses{})})
	s.mu.Unlock()
	if !report.GetHasCheckpoint() || bytes.Equal(report.GetCheckpoint(), last.checkpoint) {
		return s.reporter.send(report)
	}
	report.Steps = &wire.StepReport{LimitUs: delayUS(s.limit.limit + handler.ReportGrace)}
	report.Losses = &wire.TaskLosses{Excused: info.Number - 1}
	if bytes.Equal(report.GetCheckpoint(), info.Checkpoint) {
		report.Losses = last.formerLosses
	}
	receipt, err := s.reporter.send(report)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progress = &progress{report.GetCheckpoint(), last.formerLosses}
	s.info.Losses = report.GetLosses()
	if s.limit.cutOff() == nil {
		s.limit.renew()
	}
	if s.runner.isSuspending.Load() {
		_ = s.end(PostponedError{After: time.Millisecond})
	}
	return receipt, nil
}
