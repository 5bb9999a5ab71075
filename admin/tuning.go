package admin

// Tuning holds the settings of the cluster that say how its nodes behave. A field that is 0 or nil is not set. Until an
// operator has set a field, each node follows its own configuration.
type Tuning struct {
	// TargetVoters is how many servers of each cell vote, from 1 to 15. A lower number takes no vote from a running node.
	TargetVoters uint32 `json:"target_voters,omitempty"`
	// ReplaceDeadAfterUS is how long a node must be dead before a spare gets its vote and the cluster forgets it, from a
	// second to a year. Negative: never.
	ReplaceDeadAfterUS int64 `json:"replace_dead_after_us,omitempty"`
	// SleepAfterUS is how long a session is idle before it sleeps, from a second to a day. Negative: never.
	SleepAfterUS int64 `json:"sleep_after_us,omitempty"`
	// HandlerTimeoutUS is the time limit of one run of a handler, from 10 ms to a day. Negative: no limit.
	HandlerTimeoutUS int64 `json:"handler_timeout_us,omitempty"`
	// UserRate is the work that one user may cause at a node, in bytes a second, from 1 KiB to 1 TiB. Negative: no limit.
	// A client that is connected keeps its former rate until it attaches again.
	UserRate int64 `json:"user_rate,omitempty"`
	// Spread lets the leader move sessions gradually to the nodes that have less than their share.
	Spread *bool `json:"spread,omitempty"`
	// ConfirmedReads makes a majority of the voters confirm every read, so that reads do not depend on leases.
	ConfirmedReads *bool `json:"confirmed_reads,omitempty"`
}
