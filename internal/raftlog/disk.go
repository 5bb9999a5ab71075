package raftlog

import (
	"errors"
	"io"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// Disk is the seam to durable storage. A test wraps WALDisk to inject faults.
type Disk interface {
	// Open opens the stores under dir, and makes them if they are not there.
	// The closer closes all of them.
	Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error)
}

// Damaged returns the error for a log that cannot be opened: why says what was found, and
// the error what to do.
func Damaged(path string, why any) error {
	if err, ok := why.(error); ok && errors.Is(err, syscall.ENOSPC) {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the raft log %s cannot be opened: %v; no damage was found: make room on its disk, then start this node again", path, err)
	}
	return wire.Errorf(wire.Code_INTERNAL,
		"the raft log %s cannot be opened: %v; if the file is damaged, remove this node's data directory: it then joins as a new node", path, why)
}
