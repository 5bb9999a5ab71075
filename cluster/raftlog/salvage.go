package raftlog

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Salvage returns what can still be read of a damaged data directory, without its metadata, vote and mark. It changes
// no file. The log has the intact entries, and may have gaps. The snapshots are not verified.
func Salvage(dir string) (raft.LogStore, raft.SnapshotStore, error) {
	paths, err := filepath.Glob(filepath.Join(dir, LogDir, segmentPattern))
	if err != nil {
		return nil, nil, err
	}
	type segmentFile struct {
		path     string
		base, id uint64
	}
	var segments []segmentFile
	for _, path := range paths {
		s := segmentFile{path: path}
		if _, err := fmt.Sscanf(filepath.Base(path), "%020d-%016x.wal", &s.base, &s.id); err == nil {
			segments = append(segments, s)
		}
	}
	slices.SortFunc(segments, func(a, b segmentFile) int { return cmp.Compare(a.id, b.id) })
	var entries []*raft.Log
	for _, s := range segments {
		// A later segment replaces the entries from its first index on, which a leader has overwritten.
		entries = slices.DeleteFunc(entries, func(e *raft.Log) bool { return e.Index >= s.base })
		data, err := os.ReadFile(s.path)
		if isEnvironmentError(err) {
			return nil, nil, unavailableError(s.path, err)
		}
		entries = append(entries, intactEntries(data)...)
	}
	logs := raft.NewInmemStore()
	if err := logs.StoreLogs(entries); err != nil {
		return nil, nil, err
	}
	if there, err := fileExists(filepath.Join(dir, SnapshotDir)); !there {
		return logs, raft.NewInmemSnapshotStore(), err
	}
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, snapshotsKept, hclog.NewNullLogger())
	return logs, snaps, err
}

// intactEntries returns a segment's entries up to the first that is damaged.
func intactEntries(data []byte) (entries []*raft.Log) {
	for at := walHeaderBytes; ; {
		next, ok := nextFrame(data, at)
		if !ok || next > len(data) {
			return entries
		}
		if data[at] == walFrameEntry {
			entry, body := new(raft.Log), data[at+walFrameHeaderBytes:]
			if (walCodec{}).Decode(body[:binary.LittleEndian.Uint32(data[at+4:])], entry) != nil {
				return entries
			}
			entries = append(entries, entry)
		}
		at = next
	}
}
