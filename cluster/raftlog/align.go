package raftlog

import (
	"errors"

	"github.com/hashicorp/raft"
)

// Raft discards the log when it has installed a snapshot. But a crash may come between the two steps, and a repair puts
// a snapshot in place without Raft. The log may then have entries that were never committed at indexes that the snapshot
// covers. Raft never compares those entries with a leader's, and sends them to other servers when this server leads.

// FitsSnapshot reports whether a log may stay beside a snapshot that ends at end. It may not if it ends before the
// snapshot, or has another term there. Such a log has no committed entry that the snapshot lacks.
func FitsSnapshot(logs raft.LogStore, end Position) (bool, error) {
	last, err := logs.LastIndex()
	switch {
	case err != nil:
		return false, err
	case last == 0 || end.Index == 0:
		return true, nil
	case last < end.Index:
		return false, nil
	}
	var entry raft.Log
	err = logs.GetLog(end.Index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) { // it was trimmed, so the log continues committed entries
		return true, nil
	}
	return entry.Term == end.Term, err
}

// AlignLog leaves only committed entries in a log up to the end of the newest snapshot. Call it before Raft starts. A
// log that fits the snapshot keeps all later entries, because this server may have acknowledged them.
func AlignLog(logs raft.LogStore, end Position) error {
	fits, err := FitsSnapshot(logs, end)
	if err != nil || fits {
		return err
	}
	if err := Clear(logs); err != nil {
		return writeError{err}
	}
	return nil
}

// Clear removes all entries of a log.
func Clear(logs raft.LogStore) error {
	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}
	last, err := logs.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	return logs.DeleteRange(first, last)
}

// trimBefore removes the entries before index.
func trimBefore(logs raft.LogStore, index uint64) error {
	first, err := logs.FirstIndex()
	if err != nil || first == 0 || first >= index {
		return err
	}
	return logs.DeleteRange(first, index-1)
}

// TrimBeforeSnapshot removes the entries before the last one of the newest snapshot, also those that KeepFrom has named.
func (l *Log) TrimBeforeSnapshot() error {
	l.KeepFrom(l.boundary.Position().Index)
	return trimBefore(l, l.boundary.Position().Index)
}
