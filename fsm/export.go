package fsm

import (
	"errors"

	"github.com/hashicorp/raft"
)

// ExportSnapshot puts the newest snapshot into another data directory: its checkpoint into the database's directory at
// path, and its manifest into the sink that create returns. Files with rows are linked, and not copied.
func (f *FSM) ExportSnapshot(path string, create func(*raft.SnapshotMeta) (raft.SnapshotSink, error)) error {
	h, ok := f.snapshots.holdForExport()
	if !ok {
		return errors.New("there is no snapshot")
	}
	defer f.dir.Release(&h.Checkpoint)
	if err := f.dir.Export(&h.Checkpoint, path); err != nil {
		return err
	}
	sink, err := create(&h.meta)
	if err != nil {
		return err
	}
	if _, err := sink.Write(h.encode()); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// holdForExport returns the newest snapshot, whose checkpoint the caller releases.
func (s *snapshotStore) holdForExport() (heldSnapshot, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.held) == 0 {
		return heldSnapshot{}, false
	}
	h := s.held[len(s.held)-1]
	s.dir.Hold(&h.Checkpoint)
	return h, true
}
