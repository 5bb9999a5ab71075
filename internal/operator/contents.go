package operator

import (
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
)

// listContents returns the keys, collections, alarms, tasks and kept failures of a session at the log time nowUS. nodeName
// returns the name of the worker with an id.
func listContents(row *wire.SessionRow, nowUS uint64, nodeName func(id string) string) *admin.SessionContents {
	state := row.GetState()
	c := &admin.SessionContents{
		Keys:     []admin.KeySize{},
		KeyCount: len(state),
		Alarms:   []admin.AlarmInfo{},
		Tasks:    []admin.TaskInfo{},
		Streams:  []admin.StreamInfo{},
		Failures: []admin.FailureInfo{},
	}
	c.Collections = []admin.CollectionInfo{}
	for _, l := range row.GetCollections() {
		// A stream describes its list. A list that has lost its stream takes space too, so it must not be hidden.
		isListOf := func(t *wire.Timer) bool {
			return t.GetId().IsStream() && wire.StreamList(t.GetId().GetKey()) == l.GetName()
		}
		if !slices.ContainsFunc(row.GetTimers(), isListOf) {
			c.Collections = append(c.Collections, collectionInfo(l))
		}
	}
	for _, k := range worker.ListKept(row) {
		c.Failures = append(c.Failures, failureInfo(k))
	}
	for _, key := range state[:min(len(state), admin.SessionKeysMax)] {
		c.Keys = append(c.Keys, admin.KeySize{Key: key.GetKey(), Bytes: len(key.GetValue())})
	}
	for _, a := range row.GetTimers() {
		if a.GetId().IsStream() {
			c.Streams = append(c.Streams, streamInfo(a, row.GetCollections()))
			continue
		}
		progress, id, isTask := a.GetState(), a.GetId(), a.GetId().IsTask()
		dueIn, bytes := int64(a.GetDueUs())-int64(nowUS), len(a.GetPayload())
		if !isTask && a.KeepsFailure() && progress.GetEveryUs() == 0 {
			continue // it is never due
		}
		if !isTask {
			c.Alarms = append(
				c.Alarms,
				admin.AlarmInfo{
					Name:     id.Label(),
					DueInUS:  dueIn,
					EveryUS:  progress.GetEveryUs(),
					Bytes:    bytes,
					Failures: progress.GetFailures(),
				},
			)
			continue
		}
		info := admin.TaskInfo{
			Name:     id.GetName(),
			Key:      id.GetKey(),
			State:    admin.TaskWaiting,
			Attempts: progress.GetAttempts(),
			DueInUS:  dueIn,
			Bytes:    bytes,
		}
		if a.KeepsFailure() {
			info.State, info.DueInUS = admin.TaskKept, 0
		} else if progress.GetResult() != nil {
			info.State = admin.TaskEnded
		} else if runner := a.GetAttempt().GetRunner(); runner != nil {
			info.State, info.Node = admin.TaskRunning, nodeName(runner.GetWorker())
		}
		c.Tasks = append(c.Tasks, info)
	}
	return c
}

// streamInfo describes the stream in a timer of a session that has the given collections.
func streamInfo(t *wire.Timer, collections []*wire.Collection) admin.StreamInfo {
	s := worker.DescribeStream(t, collections)
	info := admin.StreamInfo{
		Name:         s.Name,
		ID:           s.ID,
		Member:       s.Client.MemberID(),
		State:        "open",
		Taken:        t.GetState().GetStream().GetTaken(),
		Sent:         s.Sent,
		BacklogBytes: s.Backlog,
		Failures:     t.GetState().GetFailures(),
	}
	if s.End != nil {
		info.State = s.End.GetReason().Label()
	}
	return info
}
