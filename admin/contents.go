package admin

import (
	"slices"
	"strings"
)

// SessionKeysMax bounds the keys that SessionContents lists. ReadSession lists all keys.
const SessionKeysMax = 200

// TaskStepsMax bounds the steps and waits that a TaskInfo lists. ReadItems returns all from the task's journal.
const TaskStepsMax = 20

// SessionContents lists the keys, collections, alarms, tasks and streams of a session, each sorted by name. It has names
// and sizes but no values, so reading it is not recorded as an operator's act. The keys and alarms
// of an app have the prefix "baton.app/", and its collections "app:".
type SessionContents struct {
	Keys        []KeySize        `json:"keys"`        // the first SessionKeysMax
	KeyCount    int              `json:"key_count"`   // of all keys
	Collections []CollectionInfo `json:"collections"` // without the journals of tasks
	Alarms      []AlarmInfo      `json:"alarms"`
	Tasks       []TaskInfo       `json:"tasks"`
	Streams     []StreamInfo     `json:"streams"`
	Failures    []FailureInfo    `json:"failures"`
}

// AllCollections returns the collections together with the journals of the tasks, sorted by name.
func (c *SessionContents) AllCollections() []CollectionInfo {
	all := slices.Clone(c.Collections)
	for _, t := range c.Tasks {
		if t.Journal != nil {
			all = append(all, *t.Journal)
		}
	}
	slices.SortFunc(all, func(a, b CollectionInfo) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// KeySize is a key of a session, and the size of its value.
type KeySize struct {
	Key   string `json:"key"`
	Bytes int    `json:"bytes"`
}

// AlarmInfo describes an alarm of a session.
type AlarmInfo struct {
	Name     string `json:"name"`
	DueInUS  int64  `json:"due_in_us"`      // in log time; negative if it is overdue
	EveryUS  uint64 `json:"every_us"`       // 0: it does not recur
	Bytes    int    `json:"bytes"`          // of the payload
	Failures uint32 `json:"failures"`       // consecutive failed runs of its handler
	User     string `json:"user,omitempty"` // for whose quota it counts
}

// The values of TaskInfo.State.
const (
	TaskWaiting = "waiting" // for its first or next attempt, or in the wait TaskInfo.WaitsFor
	TaskRunning = "running"
	TaskHeld    = "held"  // it cannot go on at present; see FailureInfo
	TaskEnded   = "ended" // its result handler has not committed yet
	TaskKept    = "kept"  // its result handler has failed; see FailureInfo
)

// StreamInfo describes a stream of a session.
type StreamInfo struct {
	Name   string `json:"name"`
	ID     string `json:"id"`
	Member string `json:"member"`
	// State is "open", or the reason for which the stream has closed: done, failed, cancelled, lost or too_slow. A
	// closed stream is listed until its close hook has run, and its client has all messages or was away for an hour.
	State        string `json:"state"`
	Taken        uint64 `json:"taken"`         // messages of the client that have taken effect
	Sent         uint64 `json:"sent"`          // messages for the client
	BacklogBytes int    `json:"backlog_bytes"` // of the messages that the session holds for the client
	Failures     uint32 `json:"failures"`      // consecutive failed runs of its close hook
	Parked       bool   `json:"parked"`        // it only keeps its messages for a client that was absent
}

// TaskInfo describes a task of a session.
type TaskInfo struct {
	Name     string `json:"name"`
	Key      string `json:"key"`
	State    string `json:"state"`          // TaskWaiting, TaskRunning, TaskHeld, TaskEnded or TaskKept
	Attempts uint32 `json:"attempts"`       // that have begun since the last step or wait
	Node     string `json:"node,omitempty"` // that runs the attempt
	// DueInUS is the log time until the next attempt begins, the running attempt counts as lost, the wait times out, or
	// the result handler runs. It is negative if that is overdue, and 0 for a kept result.
	DueInUS int64 `json:"due_in_us"`
	Bytes   int   `json:"bytes"` // of the input

	// WaitsFor is the name of the wait or sleep in which the task is.
	WaitsFor string `json:"waits_for,omitempty"`
	// HoldReason says why the task is held. It is the message of the task's FailureInfo without the part that may quote
	// values.
	HoldReason string `json:"hold_reason,omitempty"`
	// NeedsRetry is set if the held task runs again only when an operator retries it.
	NeedsRetry bool `json:"needs_retry,omitempty"`
	// Journal describes the map that has one item for each step and wait. It is nil if the task has none.
	Journal *CollectionInfo `json:"journal,omitempty"`
	// Steps has the last TaskStepsMax steps and waits, in order. A step is not recorded while its first attempt runs.
	// Steps is empty if the journals of the tasks before this one have 4 MiB together.
	Steps []StepInfo `json:"steps,omitempty"`
}

// The values of StepInfo.Kind. A commit is a step, and a sleep is a wait.
const (
	KindStep = "step"
	KindWait = "wait"
)

// The values of StepInfo.Outcome.
const (
	StepDone     = "done"
	StepFailed   = "failed"    // in its last attempt; see StepInfo.Code
	StepResolved = "resolved"  // a handler has given the wait a value, perhaps before the task has reached the wait
	StepTimedOut = "timed_out" // of a wait
	StepPending  = "pending"   // the present wait, or a step that will be tried again
)

// StepInfo describes a step or a wait of a task, without its value.
type StepInfo struct {
	Number  uint64 `json:"number"` // from 1, in the order in which the task's steps and waits were first recorded
	Kind    string `json:"kind"`   // KindStep or KindWait
	Name    string `json:"name"`
	Outcome string `json:"outcome"`           // StepDone, StepFailed, StepResolved, StepTimedOut or StepPending
	Code    string `json:"code,omitempty"`    // of the last error of a failed or pending step: Baton's or the application's
	Message string `json:"message,omitempty"` // of that error
}
