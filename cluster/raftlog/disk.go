package raftlog

import (
	"io"

	"github.com/hashicorp/raft"
)

// Disk is the interface to durable storage. Tests wrap WALDisk to inject
// faults.
type Disk interface {
	// Open opens the stores under dir, creating them if necessary. The closer
	// closes all of them. If their files are damaged, the error wraps ErrDamaged.
	Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error)
}
