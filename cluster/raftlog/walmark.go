package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"
)

// A crash leaves a log whose last append is torn, or whose newest segment was never created. A disk that has lost the
// end of the log leaves the same. The mark, in the vote file, tells them apart. It is written
//
//   - before the first append to a segment is acknowledged, so a segment that is missing or blank is always noticed;
//   - before an append that lengthens its file is acknowledged, so a file that is cut short is always noticed;
//   - with each write to the vote file, which happens every few seconds.
//
// What remains unnoticed is damage in place to the appends since the last of these writes.

// StoreLog implements raft.LogStore.
func (l *walLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *walLog) StoreLogs(logs []*raft.Log) error {
	if err := l.appendRecords(logs); err != nil || len(logs) == 0 {
		return err
	}
	return l.recordSynced(logs[len(logs)-1].Index)
}

// recordSynced records that the log is synced up to index, and writes the mark if it is due.
func (l *walLog) recordSynced(index uint64) error {
	l.vote.synced.Store(index)
	l.appended.Store(true)
	if !l.files.markDue.Swap(false) {
		return nil
	}
	return l.vote.update(nil)
}

// DeleteRange removes entries. Before it removes the newest entries it lowers the mark, so that
// the next start does not mistake the shorter log for damage.
func (l *walLog) DeleteRange(lo, hi uint64) error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	if lo <= first {
		lo = min(lo, 1) // an empty log ends at 0
	}
	last, err := l.LastIndex()
	if err == nil && hi >= last && lo <= last {
		err = l.vote.lowerMark(max(lo, 1) - 1)
	}
	if err != nil {
		return err
	}
	return l.WAL.DeleteRange(lo, hi)
}

// checkMark detects a log that has lost its end. It ends at last, and the newest snapshot at snapshot.
func (s *voteState) checkMark(last, snapshot uint64) error {
	has, had := max(last, snapshot), max(s.Mark, s.Snapshot)
	// A snapshot that covers the mark does not make up for a lost segment, which may have had later entries.
	if last < s.Mark {
		has, had = last, s.Mark
	}
	if has < had {
		return fmt.Errorf("it ends at entry %d, but had reached %d", has, had)
	}
	return nil
}

// checkSnapshot detects a change to the metadata of the newest snapshot.
func (s *voteState) checkSnapshot(meta *raft.SnapshotMeta) error {
	if meta.ID == s.SnapshotID && metadataSum(meta) != s.SnapshotSum {
		return BadSnapshotError(meta.ID, errors.New("the checksum of its metadata is wrong"))
	}
	return nil
}

// metadataSum returns a checksum of the fields that a snapshot's id does not repeat. Raft's own checksum covers only the
// state, although the metadata says which servers vote.
func metadataSum(m *raft.SnapshotMeta) uint64 {
	return xxhash.Sum64(fmt.Append(nil, m.Version, m.Size, m.ConfigurationIndex, m.Configuration.Servers))
}

// checkNewestSegment fails if the segment that takes the appends has been deleted.
func (d *deferredFiles) checkNewestSegment(dir string) error {
	name := d.newest.Load()
	if name == nil {
		return nil
	}
	f, err := d.OpenReader(dir, *name)
	if err == nil {
		return f.Close()
	}
	if errors.Is(err, os.ErrNotExist) && d.newest.Load() == name {
		return removedError(filepath.Join(dir, *name))
	}
	return nil
}

// markedSnapshots records each complete snapshot in the vote file, before Raft removes the entries that it covers.
type markedSnapshots struct {
	raft.SnapshotStore
	vote *vote
}

func (s markedSnapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	meta := raft.SnapshotMeta{Version: version, Index: index, Configuration: configuration.Clone(), ConfigurationIndex: configurationIndex}
	return &markedSink{SnapshotSink: sink, vote: s.vote, meta: meta}, nil
}

type markedSink struct {
	raft.SnapshotSink
	vote  *vote
	meta  raft.SnapshotMeta
	ended bool // a second Close, or a Close after Cancel, succeeds without an effect
}

func (s *markedSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	s.meta.Size += int64(n)
	return n, err
}

func (s *markedSink) Cancel() error {
	s.ended = true
	return s.SnapshotSink.Cancel()
}

func (s *markedSink) Close() error {
	err, ended := s.SnapshotSink.Close(), s.ended
	s.ended = true
	if err != nil || ended {
		return err
	}
	return s.vote.update(func(v *voteState) {
		if s.meta.Index >= v.Snapshot {
			v.Snapshot, v.SnapshotID, v.SnapshotSum = s.meta.Index, s.ID(), metadataSum(&s.meta)
		}
	})
}
