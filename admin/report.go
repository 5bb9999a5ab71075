package admin

import (
	"context"
	"time"
)

// ReportRequest is the request of Report.
type ReportRequest struct {
	SinceUS int64 `json:"since_us,omitempty"` // how far back the report reaches; 0: 10 minutes; at most a year
}

// ReportListMax bounds the list of cut-off calls in a Report.
const ReportListMax = 1000

// Report describes what deploys and crashes have cost in a period. It is merged from a history on
// each node's disk, so it survives restarts. Times are by the clock of the recording node, and
// restarts, failovers, outages and cut-off calls are ordered by time.
type Report struct {
	From      time.Time        `json:"from"`
	To        time.Time        `json:"to"`
	Restarts  []Restart        `json:"restarts"`
	Moves     MoveSummary      `json:"moves"`
	Failovers []FailoverReport `json:"failovers"`
	Outages   []Outage         `json:"outages"`
	// CutOff lists the latest calls that were cut off, and CutOffTotal counts all.
	CutOff      []CutOffCall `json:"cut_off"`
	CutOffTotal int          `json:"cut_off_total"`
	// Paused counts the pauses that clients reported, and PauseUS summarizes them. Pauses lists the five
	// longest of different users, longest first. WorstPause is its first entry, or nil.
	Paused     uint64        `json:"paused"`
	PauseUS    Quantiles     `json:"pause_us"`
	Pauses     []ClientPause `json:"pauses"`
	WorstPause *ClientPause  `json:"worst_pause"`
	// Calls counts the runs of all handlers. Errors lists the methods that failed, most errors first.
	Calls  uint64        `json:"calls"`
	Errors []MethodStats `json:"errors"`
	// Unreachable names the nodes whose histories are missing. Truncated names the nodes that have
	// dropped records of the period, because a history is bounded.
	Unreachable []string `json:"unreachable,omitempty"`
	Truncated   []string `json:"truncated,omitempty"`
}

// The values of Restart.Stop.
const (
	StopClean  = "clean"  // a shutdown that moved all sessions and cut off no call
	StopForced = "forced" // a stop that left sessions, cut off calls or was due to a fault
	StopCrash  = "crash"  // the process ended without a record
	StopNone   = "none"   // the node's first start
)

// Restart describes a start of a node, and the stop before it.
type Restart struct {
	Node string `json:"node"`
	Stop string `json:"stop"` // StopClean, StopForced, StopCrash or StopNone
	// StoppedAt is zero for StopNone. After a crash it is the time of the node's last record.
	StoppedAt    time.Time `json:"stopped_at,omitzero"`
	StartedAt    time.Time `json:"started_at"`
	FromVersion  string    `json:"from_version,omitempty"`
	Version      string    `json:"version"`
	SessionsLeft int       `json:"sessions_left"` // that the node still owned at a forced stop
	CutOff       int       `json:"cut_off"`       // calls that a forced stop cut off
	Reason       string    `json:"reason,omitempty"`
}

// MoveSummary counts planned moves of sessions.
type MoveSummary struct {
	Moved  uint64 `json:"moved"`
	Failed uint64 `json:"failed"` // aborted attempts: the session stayed with its owner
	// PauseUS is how long sessions were frozen, as nodes measured it. Idle sessions have no pause.
	PauseUS Quantiles `json:"pause_us"`
}

// FailoverReport describes the loss of a node, and the reassignment of its sessions. A node that ends while it is drained
// is not lost.
type FailoverReport struct {
	Node     string    `json:"node"`
	At       time.Time `json:"at"` // when the node was last heard
	Why      string    `json:"why"`
	Sessions int       `json:"sessions"` // that were awake
	// InUse counts those of Sessions that had a client, work or a waiting caller. A leader of 0.7 leaves it 0.
	InUse int `json:"in_use"`
	// TookUS is the longest that callers waited: from At until there was a leader, and the sessions in use had new owners.
	// It is 0 while no record of these owners is at hand. ElectionUS is the part of it in which the cluster had no leader.
	TookUS     int64 `json:"took_us"`
	ElectionUS int64 `json:"election_us"`
}

// Outage describes a time of two seconds or more in which a cell had no quorum with a leader, so that nothing could be
// written. If the nodes had crashed, it begins at their last records, which is up to 10 seconds early.
type Outage struct {
	Cell   string    `json:"cell,omitempty"`
	At     time.Time `json:"at"`
	TookUS int64     `json:"took_us"`
	// Ongoing is set if the outage lasts, as far as the nodes that respond can tell.
	Ongoing bool `json:"ongoing,omitempty"`
}

// CutOffCall describes a handler that was still running when its node stopped serving the session
// or its time limit passed. The run changed nothing in the session, but may have had outside effects.
type CutOffCall struct {
	At       time.Time `json:"at"`
	Node     string    `json:"node"`
	Session  string    `json:"session"`
	Identity string    `json:"identity"` // empty: anonymous, or no caller
	Method   string    `json:"method"`
	Kind     string    `json:"kind"` // as in MethodStats
	RanUS    int64     `json:"ran_us"`
	// Why is shutdown or ownership_lost, after which the next owner runs the call again, or
	// time_limit, after which the caller gets HANDLER_TIMEOUT.
	Why string `json:"why"`
}

// ClientPause is the time from a client's call until the client could send it to the session's new
// owner, or over a new connection. The client measures it, and nodes cannot verify it.
type ClientPause struct {
	At       time.Time `json:"at"`   // when it ended
	Node     string    `json:"node"` // at which the client continued
	Session  string    `json:"session"`
	Identity string    `json:"identity"`
	PauseUS  int64     `json:"pause_us"`
}

// Report returns what deploys and crashes have cost recently. It returns BAD_REQUEST if the period is out of range.
func (a *Client) Report(ctx context.Context, req ReportRequest) (Report, error) {
	return call(ctx, a, MethodReport, req)
}
