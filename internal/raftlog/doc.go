// Package raftlog keeps what raft needs on a disk: its log, its vote and its snapshots.
//
// A Disk opens them, and finds damage that raft or the libraries would take for a shorter
// log. A Log wraps what was opened: its Guard watches every write, since a leader whose
// disk hangs would stop the whole cluster.
package raftlog
