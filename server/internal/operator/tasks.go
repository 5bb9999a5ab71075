package operator

import (
	"cmp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	workerhandler "github.com/baton-cluster/baton/worker/handler"
)

// journalBytesRead bounds the work of showing a session: once this many bytes of its journals were read, no further
// journal is. The order of the steps is in their outcomes, so a journal is read completely or not at all.
const journalBytesRead = 4 << 20

// taskInfo describes the task in a timer at the log time nowUS, without its steps. nodeName is as in listContents.
func taskInfo(t *wire.Timer, nowUS uint64, nodeName func(id string) string) admin.TaskInfo {
	progress := t.GetState()
	info := admin.TaskInfo{
		Name:     t.GetId().GetName(),
		Key:      t.GetId().GetKey(),
		State:    admin.TaskWaiting,
		Attempts: progress.GetAttempts(),
		DueInUS:  int64(t.GetDueUs()) - int64(nowUS),
		Bytes:    len(t.GetPayload()),
		WaitsFor: wire.StepName(progress.GetWaiting()),
	}
	switch runner := t.GetAttempt().GetRunner(); {
	case t.IsHeld():
		info.State = admin.TaskHeld
		info.NeedsRetry = progress.GetKept().GetNeedsRetry()
		// A colon may be followed by an error of the application, which may quote values.
		info.HoldReason, _, _ = strings.Cut(progress.GetKept().GetError().GetMessage(), ": ")
	case t.KeepsResult():
		info.State = admin.TaskKept
		info.DueInUS = 0
	case progress.GetResult() != nil:
		info.State = admin.TaskEnded
	case runner != nil:
		info.State = admin.TaskRunning
		info.Node = nodeName(runner.GetWorker())
	}
	return info
}

// addSteps reads the steps of those tasks that have a journal in the session.
func addSteps(tasks []admin.TaskInfo, s *state.SessionView) (err error) {
	var bytesRead uint64
	for i := range tasks {
		t := &tasks[i]
		journal := s.Collection(wire.Journal(t.Name, t.Key))
		if journal == nil {
			continue
		}
		t.Journal = new(collectionInfo(journal))
		if bytesRead >= journalBytesRead {
			continue
		}
		bytesRead += journal.GetBytes()
		if t.Steps, err = readLastSteps(s.Items(journal.GetName())); err != nil {
			return err
		}
	}
	return nil
}

// readLastSteps returns the last admin.TaskStepsMax steps and waits of a journal, in order.
func readLastSteps(journal state.Ordered) ([]admin.StepInfo, error) {
	var steps []admin.StepInfo
	for key, item := range journal.Keys("") {
		o, err := workerhandler.DecodeOutcome(item)
		if err != nil {
			return nil, err
		}
		steps = append(steps, stepInfo(key, o))
	}
	slices.SortFunc(steps, func(a, b admin.StepInfo) int { return cmp.Compare(a.Number, b.Number) })
	return steps[max(len(steps)-admin.TaskStepsMax, 0):], nil
}

func stepInfo(key string, o workerhandler.Outcome) admin.StepInfo {
	info := admin.StepInfo{Number: o.Order, Kind: admin.KindStep, Name: wire.StepName(key), Outcome: admin.StepDone}
	if strings.HasPrefix(key, wire.WaitPrefix) {
		info.Kind = admin.KindWait
		info.Outcome = admin.StepResolved
	}
	if last := cmp.Or(o.Error, o.LastError); last != nil {
		info.Code = last.Code
		info.Message = wire.Clip(last.Message, workerhandler.ReasonBytesMax)
	}
	switch {
	case o.Error != nil:
		info.Outcome = admin.StepFailed
	case o.Timeout:
		info.Outcome = admin.StepTimedOut
	case o.Pending:
		info.Outcome = admin.StepPending
	}
	return info
}
