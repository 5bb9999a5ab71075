package admin

// Fault is one reason why a node cannot do its part, though it runs. Code names
// the kind: starting, stopped, disk_stalled, snapshot_failed, no_leader,
// not_committing, not_joined, no_lease, stalled, certificate_expired, and, in a Status only, behind.
type Fault struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}
