// Package raftlog stores raft's log, vote and snapshots on disk. The package is not a stable API.
//
// A Disk opens the stores, and detects damage that raft or the libraries would
// mistake for a shorter log. A Log wraps the log store. Its Guard watches every
// write, because a leader whose disk hangs would stop the whole cluster.
package raftlog
