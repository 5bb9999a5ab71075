package admin

// Fault is one reason why a running node cannot do its work. Code is one of starting, stopped,
// disk_stalled, snapshot_failed, no_leader, not_committing, not_joined, no_lease, stalled,
// certificate_expired and, only in a Status, behind.
type Fault struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}
