package raftlog

import (
	"errors"
	"os"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

func fileExists(path string) (bool, error) {
	_, err := os.Stat(path)
	if err == nil {
		return true, nil
	}
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return false, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory cannot be read: %w", err)
}

// ClearLogBehindSnapshot empties a log that ends before the newest snapshot, if its store
// forbids gaps, so that the next entry can follow the snapshot. Raft does this
// after installing a snapshot; ClearLogBehindSnapshot covers a crash between those two
// steps.
func ClearLogBehindSnapshot(logs raft.LogStore, snapshot uint64) error {
	if m, ok := logs.(raft.MonotonicLogStore); !ok || !m.IsMonotonic() {
		return nil
	}
	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}
	last, err := logs.LastIndex()
	if err != nil || last == 0 || last >= snapshot {
		return err
	}
	return logs.DeleteRange(first, last)
}
