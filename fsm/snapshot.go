package fsm

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/fsm/database"
)

// Snapshot begins a checkpoint of the database, in constant time (S11).
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	f.changing.Lock()
	defer f.changing.Unlock()
	if f.db == nil {
		return nil, errors.New("the state is not on disk")
	}
	f.db.AwaitWriteBack()
	f.mu.Lock()
	defer f.mu.Unlock()
	return &snapshot{
		f: f, at: f.backlog.total(), wait: sync.OnceValues(f.db.Checkpoint().Wait),
		manifest: manifest{Index: f.store.Index(), Hash: f.store.Hash(), FeatureLevel: f.store.FeatureLevel()},
	}, nil
}

// WriteSnapshotTo takes a snapshot while Raft is not running, and closes or cancels sink. That is a sink of the store
// that OpenDatabase was given, or of another one in the same place. The checkpoint stays until a node has started there.
func (f *FSM) WriteSnapshotTo(sink raft.SnapshotSink) error {
	p, err := f.Snapshot()
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return p.Persist(sink)
}

// snapshot implements raft.FSMSnapshot.
type snapshot struct {
	f        *FSM
	at       Backlog // the applied total when the snapshot was taken
	wait     func() (*database.Checkpoint, error)
	manifest manifest
}

// Persist writes the manifest to Raft's sink, once the checkpoint is durable (D3).
func (p *snapshot) Persist(sink raft.SnapshotSink) error {
	checkpoint, err := p.wait()
	if err == nil {
		p.manifest.Checkpoint = *checkpoint
		_, err = sink.Write(p.manifest.encode())
	}
	if err != nil {
		p.f.log.Error("writing a snapshot failed", "index", p.manifest.Index, "err", err)
		return errors.Join(err, sink.Cancel())
	}
	if err = sink.Close(); err == nil {
		p.f.backlog.recordSnapshot(p.at, uint64(checkpoint.Bytes()))
	}
	return err
}

// Release deletes the checkpoint, unless the snapshot store holds it now.
func (p *snapshot) Release() {
	if checkpoint, err := p.wait(); err == nil {
		p.f.dir.Release(checkpoint)
	}
}
