package server

import "github.com/baton-cluster/baton/server/supervise"

// Supervise starts a small supervisor process beside this process. When this
// process ends, for any reason, the supervisor notifies the other nodes, which
// take over its sessions at once instead of waiting for its lease to expire.
// Call it at the top of main, before a node is opened. A program that runs as
// the first process of a container is started again, as a child of its
// supervisor.
//
// Without a supervisor everything works, but a failover waits for the lease, so an
// error is safe to ignore. Supervisors exist only on Linux.
func Supervise() error { return supervise.Start() }

// DeathNotice is the message that is sent to the other nodes once this node's process has ended.
type DeathNotice struct {
	Datagram []byte   // to be sent unchanged; any response acknowledges it
	To       []string // UDP addresses, as host:port
}

// noticeHolder adapts Config.HoldNotice, which may be nil.
func noticeHolder(hold func(DeathNotice)) func(supervise.Notice) {
	if hold == nil {
		return nil
	}
	return func(n supervise.Notice) { hold(DeathNotice(n)) }
}
