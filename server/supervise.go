package server

import "github.com/baton-cluster/baton/internal/supervise"

// Supervise starts a small process beside this one, its supervisor. When this process
// ends, however it ends, the supervisor reports that to the other nodes, which take its
// sessions over at once instead of waiting until its lease has run out. Call it at the
// top of main, before a node is opened. A program that runs as the first process of a
// container is started again, as a child of its supervisor.
//
// Without a supervisor everything works, and a failover takes a second. An error is of
// no further consequence. Only Linux has supervisors.
func Supervise() error { return supervise.Start() }

// DeathNotice is what the other nodes are sent once this node's process has ended.
type DeathNotice = supervise.Notice
