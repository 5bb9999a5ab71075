package raftlog

import (
	"errors"
	"io"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// Disk is the interface to durable storage. Tests wrap WALDisk to inject
// faults.
type Disk interface {
	// Open opens the stores under dir, creating them if necessary. The closer
	// closes all of them.
	Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error)
}

// DamagedLogError returns the error for a log that cannot be opened. It includes the
// cause why, and advice for the operator.
func DamagedLogError(path string, why any) error {
	if err, ok := why.(error); ok && errors.Is(err, syscall.ENOSPC) {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the raft log %s cannot be opened: %v; no damage was found: make room on its disk, then start this node again", path, err)
	}
	return wire.Errorf(wire.Code_INTERNAL,
		"the raft log %s cannot be opened: %v; if the file is damaged, remove this node's data directory: it then joins as a new node", path, why)
}
