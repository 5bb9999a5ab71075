package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm/database"
)

// snapshotStore joins a store of manifests with the checkpoints that they name. Only the newest snapshot keeps its
// checkpoint: an older one would share its damaged files, and would keep compacted files on the disk.
type snapshotStore struct {
	raft.SnapshotStore
	dir      *database.Dir
	onDamage func()

	mu sync.Mutex
	// held ends with the newest snapshot. It has older ones only while the newest may not be durable.
	held []heldSnapshot
}

type heldSnapshot struct {
	meta raft.SnapshotMeta
	*manifest
}

func (s *snapshotStore) newest() *manifest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.held) == 0 {
		return nil
	}
	return s.held[len(s.held)-1].manifest
}

// holdNewest holds the checkpoint of the newest snapshot. If that is durable, it releases the others.
func (s *snapshotStore) holdNewest(durable bool) error {
	released, err := s.replaceHeld(durable)
	for _, h := range released {
		s.dir.Release(&h.Checkpoint)
	}
	return err
}

func (s *snapshotStore) replaceHeld(durable bool) (released []heldSnapshot, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	listed, err := s.List()
	if err != nil || len(listed) == 0 {
		return nil, err
	}
	holdsNewest := len(s.held) > 0 && s.held[len(s.held)-1].meta.ID == listed[0].ID
	if holdsNewest {
		return nil, nil
	}
	meta, m, err := s.read(listed[0].ID)
	if err != nil {
		return nil, err
	}
	s.dir.Hold(&m.Checkpoint)
	if durable {
		released, s.held = s.held, nil
	}
	s.held = append(s.held, heldSnapshot{*meta, m})
	return released, nil
}

// checkManifest reads the manifest of the newest snapshot again.
func (s *snapshotStore) checkManifest() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.held) == 0 {
		return nil
	}
	id := s.held[len(s.held)-1].meta.ID
	if _, _, err := s.read(id); err != nil {
		return fmt.Errorf("the snapshot %s: %w", id, err)
	}
	return nil
}

func (s *snapshotStore) read(id string) (*raft.SnapshotMeta, *manifest, error) {
	meta, file, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	defer file.Close()
	m, err := readManifest(file)
	return meta, m, err
}

// Open implements raft.SnapshotStore. It reads no file before the first Read.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.held, func(h heldSnapshot) bool { return h.meta.ID == id })
	if i < 0 {
		return nil, nil, fmt.Errorf("the snapshot %s has been replaced", id)
	}
	meta, m := s.held[i].meta, *s.held[i].manifest
	s.dir.Hold(&m.Checkpoint)
	m.FilesFollow = true
	head, files := m.encode(), s.dir.NewSender(&m.Checkpoint)
	meta.Size = int64(len(head)) + m.Checkpoint.Bytes()
	return &meta, &snapshotStream{store: s, manifest: &m, r: io.MultiReader(bytes.NewReader(head), files), files: files}, nil
}

// snapshotStream is a manifest and the files of its checkpoint, which it holds until Close.
type snapshotStream struct {
	store    *snapshotStore
	manifest *manifest
	r        io.Reader
	files    *database.Sender // nil after Close
}

func (s *snapshotStream) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if errors.As(err, new(*database.FileError)) {
		s.store.onDamage()
	}
	return n, err
}

func (s *snapshotStream) Close() error {
	if s.files != nil {
		s.files.Close()
		s.store.dir.Release(&s.manifest.Checkpoint)
		s.files = nil
	}
	return nil
}

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	return &snapshotSink{SnapshotSink: sink, store: s, in: receiver{dir: s.dir}}, nil
}

// snapshotSink takes the manifest of a checkpoint of this node, or the stream of another node's snapshot.
type snapshotSink struct {
	raft.SnapshotSink
	store *snapshotStore
	in    receiver
	ended bool // Raft closes a sink twice
}

func (s *snapshotSink) Write(p []byte) (int, error) { return s.in.Write(p) }

func (s *snapshotSink) Close() error {
	if s.ended {
		return nil
	}
	m, err := s.in.finish()
	if err == nil {
		_, err = s.SnapshotSink.Write(m.encode())
	}
	if err != nil {
		return errors.Join(err, s.Cancel())
	}
	s.ended = true
	defer s.in.release()
	err = s.SnapshotSink.Close() // after an error the snapshot may exist nevertheless
	if holdErr := s.store.holdNewest(err == nil); holdErr != nil {
		s.store.dir.Hold(&m.Checkpoint) // the next start decides whether it is needed
		return errors.Join(err, holdErr)
	}
	return err
}

func (s *snapshotSink) Cancel() error {
	if s.ended {
		return nil
	}
	s.ended = true
	s.in.release()
	return s.SnapshotSink.Cancel()
}

// receiver takes a manifest, and writes the files that follow it to a new checkpoint.
type receiver struct {
	dir      *database.Dir
	head     []byte // until it has the whole manifest
	manifest *manifest
	files    *database.Receiver // nil unless files follow
}

func (r *receiver) Write(p []byte) (int, error) {
	if r.files != nil {
		return r.files.Write(p)
	}
	r.head = append(r.head, p...)
	m, rest, err := cutManifest(r.head)
	switch {
	case errors.Is(err, errShortManifest):
		return len(p), nil
	case err != nil:
		return 0, err
	}
	r.manifest = m
	if m.FilesFollow {
		if r.files, err = r.dir.NewReceiver(&m.Checkpoint); err == nil {
			_, err = r.files.Write(rest)
		}
	}
	return len(p), err
}

// finish returns the manifest of the checkpoint on this node, which is verified and durable (D3).
func (r *receiver) finish() (*manifest, error) {
	if r.manifest == nil {
		return nil, errShortManifest
	}
	if r.files != nil {
		checkpoint, err := r.files.Finish()
		if err != nil {
			return nil, err
		}
		r.manifest.Checkpoint, r.manifest.FilesFollow = *checkpoint, false
	}
	return r.manifest, nil
}

// release deletes the received files, unless something else holds them.
func (r *receiver) release() {
	if r.files != nil {
		r.files.Close()
	}
}
