package task

import (
	"errors"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

func TestFailingStepWithNewCheckpointsSlowsDownAndIsListed(t *testing.T) {
	for number := uint32(1); number <= handler.ListedAfter; number++ {
		info := handler.TaskAttempt{Number: number, Policy: handler.TaskPolicy{Backoff: time.Second}}
		s := newSteps(info, &reporter{cfg: &Config{Clock: env.OSClock{}}}, nil, nil)
		s.progress = &progress{}
		report := s.planRetry("the step fails", errors.New("503"), &wire.TaskLosses{Excused: number - 1}, 0)
		if want := delayUS(handler.Backoff(time.Second, number, "")); report.GetRetryUs() != want {
			t.Errorf("attempt %d: RetryUs = %d, want %d", number, report.GetRetryUs(), want)
		}
		if isListed := report.GetSteps().GetHold() != nil; isListed != (number == handler.ListedAfter) {
			t.Errorf("attempt %d: listed = %t", number, isListed)
		}
	}
}
