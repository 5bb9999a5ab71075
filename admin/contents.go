package admin

// SessionKeysMax bounds the keys that SessionContents lists. ReadSession lists all keys.
const SessionKeysMax = 200

// SessionContents lists the keys, collections, alarms, tasks and streams of a session, each sorted by name. It has names
// and sizes but no values, so reading it is not recorded as an operator's act. The keys and alarms
// of an app have the prefix "baton.app/", and its collections "app:".
type SessionContents struct {
	Keys        []KeySize        `json:"keys"`      // the first SessionKeysMax
	KeyCount    int              `json:"key_count"` // of all keys
	Collections []CollectionInfo `json:"collections"`
	Alarms      []AlarmInfo      `json:"alarms"`
	Tasks       []TaskInfo       `json:"tasks"`
	Streams     []StreamInfo     `json:"streams"`
	Failures    []FailureInfo    `json:"failures"`
}

// KeySize is a key of a session, and the size of its value.
type KeySize struct {
	Key   string `json:"key"`
	Bytes int    `json:"bytes"`
}

// AlarmInfo describes an alarm of a session.
type AlarmInfo struct {
	Name     string `json:"name"`
	DueInUS  int64  `json:"due_in_us"` // in log time; negative if it is overdue
	EveryUS  uint64 `json:"every_us"`  // 0: it does not recur
	Bytes    int    `json:"bytes"`     // of the payload
	Failures uint32 `json:"failures"`  // consecutive failed runs of its handler
}

// The values of TaskInfo.State.
const (
	TaskWaiting = "waiting" // for its first or next attempt
	TaskRunning = "running"
	TaskEnded   = "ended" // its result handler has not committed yet
	TaskKept    = "kept"  // its result handler has failed; see FailureInfo
)

// StreamInfo describes a stream of a session.
type StreamInfo struct {
	Name   string `json:"name"`
	ID     string `json:"id"`
	Member string `json:"member"`
	// State is "open", or the reason for which the stream has closed: done, failed, cancelled, lost or too_slow. A
	// closed stream is listed until its close hook has run, and its client has all messages or is gone.
	State        string `json:"state"`
	Taken        uint64 `json:"taken"`         // messages of the client that have taken effect
	Sent         uint64 `json:"sent"`          // messages for the client
	BacklogBytes int    `json:"backlog_bytes"` // of the messages that the session holds for the client
	Failures     uint32 `json:"failures"`      // consecutive failed runs of its close hook
}

// TaskInfo describes a task of a session.
type TaskInfo struct {
	Name     string `json:"name"`
	Key      string `json:"key"`
	State    string `json:"state"`          // TaskWaiting, TaskRunning, TaskEnded or TaskKept
	Attempts uint32 `json:"attempts"`       // that have begun
	Node     string `json:"node,omitempty"` // that runs the attempt
	// DueInUS is the log time until the next attempt begins, the running attempt counts as lost, or
	// the result handler runs. It is negative if that is overdue, and 0 for a kept result.
	DueInUS int64 `json:"due_in_us"`
	Bytes   int   `json:"bytes"` // of the input
}
