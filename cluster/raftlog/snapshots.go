package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// unfinishedSuffix ends the name that Raft gives an unfinished snapshot.
const unfinishedSuffix = ".tmp"

// snapshotsKept keeps the newest snapshot and its predecessor.
const snapshotsKept = 2

// OpenSnapshots opens and checks the snapshot store under dir, and removes
// unfinished snapshots.
func OpenSnapshots(dir string) (raft.SnapshotStore, error) {
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, snapshotsKept, hclog.NewNullLogger())
	if err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the snapshots under %s cannot be opened: %w", dir, err)
	}
	if err := checkSnapshotDirs(dir, files); err != nil {
		return nil, err
	}
	tidy := &tidySnapshots{SnapshotStore: files, dir: filepath.Join(dir, SnapshotDir), syncDir: SyncDir, writing: map[string]bool{}}
	if err := tidy.removeUnfinished(); err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "an unfinished snapshot under %s cannot be removed: %w", dir, err)
	}
	return tidy, nil
}

// tidySnapshots removes unfinished snapshots. The library leaves them behind
// when a write fails or the process dies, so a full disk would stay full.
type tidySnapshots struct {
	raft.SnapshotStore
	dir     string
	syncDir func(dir string) error
	mu      sync.Mutex
	writing map[string]bool // ids of the snapshots that are being written
}

// removeUnfinished removes all unfinished snapshots that are not being written.
func (s *tidySnapshots) removeUnfinished() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.removeLocked()
}

func (s *tidySnapshots) removeLocked() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range entries {
		if id, ok := strings.CutSuffix(e.Name(), unfinishedSuffix); ok && !s.writing[id] {
			errs = append(errs, os.RemoveAll(filepath.Join(s.dir, e.Name())))
		}
	}
	return errors.Join(errs...)
}

// Create implements raft.SnapshotStore.
func (s *tidySnapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, errors.Join(err, s.removeLocked())
	}
	s.writing[sink.ID()] = true
	return &tidySink{sink, s}, nil
}

// removeTwins removes the snapshots that end at the same entry as id, and would count as newer because the wall clock
// has been set back. A repair writes such a snapshot in place of a damaged one.
func (s *tidySnapshots) removeTwins(id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	listed, err := s.List()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(listed, func(m *raft.SnapshotMeta) bool { return m.ID == id }) { // it was cancelled, or is too old
		return nil
	}
	own, _ := parseSnapshotName(id)
	for _, m := range listed {
		if m.Term != own.term || m.Index != own.index || m.ID <= id {
			continue
		}
		path := filepath.Join(s.dir, m.ID)
		if err := os.Rename(path, path+unfinishedSuffix); err != nil { // half of a snapshot would count as damage
			return err
		}
		if err := errors.Join(s.syncDir(s.dir), s.removeLocked()); err != nil {
			return err
		}
	}
	return nil
}

// finishWrite records that a snapshot is no longer being written, and removes
// its remains if err is not nil.
func (s *tidySnapshots) finishWrite(id string, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.writing, id)
	if err == nil {
		return nil
	}
	return s.removeLocked()
}

type tidySink struct {
	raft.SnapshotSink
	store *tidySnapshots
}

func (s *tidySink) Close() error {
	err := s.SnapshotSink.Close()
	if errors.Is(err, os.ErrExist) { // the same snapshot was taken within this millisecond, and has its name
		return s.store.finishWrite(s.ID(), err)
	}
	if err == nil { // raft syncs the files and the parent, but not the directory that names the files
		if err = s.store.syncDir(filepath.Join(s.store.dir, s.ID())); errors.Is(err, os.ErrNotExist) {
			err = nil // it was cancelled, or is too old
		}
	}
	if err == nil {
		err = s.store.removeTwins(s.ID())
	}
	return errors.Join(err, s.store.finishWrite(s.ID(), err))
}

// Cancel discards the snapshot. It fails only if the files cannot be removed.
func (s *tidySink) Cancel() error {
	return s.store.finishWrite(s.ID(), s.SnapshotSink.Cancel())
}

// checkSnapshotDirs returns an error for a snapshot with unreadable metadata.
// Raft would silently use an older snapshot, which the compacted log may no
// longer reach.
func checkSnapshotDirs(dir string, store *raft.FileSnapshotStore) error {
	listed, err := store.List()
	if err != nil {
		return BadSnapshotError(filepath.Join(dir, SnapshotDir), err)
	}
	var newest snapshotName
	known := map[string]bool{}
	for _, m := range listed {
		known[m.ID] = true
		n, ok := parseSnapshotName(m.ID)
		if !ok || n.index != m.Index || n.term != m.Term {
			// Nothing else would detect this: raft's checksum covers only the state.
			return BadSnapshotError(filepath.Join(dir, SnapshotDir, m.ID), errors.New("its metadata does not match its name"))
		}
		if n.isNewerThan(newest) {
			newest = n
		}
	}
	entries, err := os.ReadDir(filepath.Join(dir, SnapshotDir))
	if err != nil {
		return BadSnapshotError(filepath.Join(dir, SnapshotDir), err)
	}
	for _, e := range entries {
		// Only a snapshot newer than all valid snapshots matters: a crash may leave
		// an older snapshot half removed.
		n, ok := parseSnapshotName(e.Name())
		if !e.IsDir() || known[e.Name()] || !ok || !n.isNewerThan(newest) {
			continue
		}
		return BadSnapshotError(filepath.Join(dir, SnapshotDir, e.Name()), errors.New("its metadata is unreadable"))
	}
	return nil
}

// snapshotName holds the fields of a snapshot's directory name.
type snapshotName struct{ term, index, millis uint64 }

func parseSnapshotName(s string) (n snapshotName, ok bool) {
	var rest string
	got, _ := fmt.Sscanf(s, "%d-%d-%d%s", &n.term, &n.index, &n.millis, &rest)
	return n, got == 3
}

func (n snapshotName) isNewerThan(o snapshotName) bool {
	return cmp.Or(cmp.Compare(n.term, o.term), cmp.Compare(n.index, o.index), cmp.Compare(n.millis, o.millis)) > 0
}

// CreateSnapshot begins a snapshot with the position and the configuration of m, while Raft does not use snaps.
func CreateSnapshot(snaps raft.SnapshotStore, m *raft.SnapshotMeta) (raft.SnapshotSink, error) {
	_, trans := raft.NewInmemTransport("") // it only encodes the addresses
	return snaps.Create(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, trans)
}
