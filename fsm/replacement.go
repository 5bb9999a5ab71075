package fsm

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// Replacement is the state of another node's snapshot, which is to take the place of a damaged one while entries are applied.
type Replacement struct {
	f *FSM
	replica
	base uint64 // the Raft index of the snapshot
	next uint64 // the index of the first entry that it lacks
}

// EntryReader reads the entry of a log at an index.
type EntryReader func(index uint64, out *raft.Log) error

// ErrOtherState is in the chain of the error which says that entries have not led to the state of a snapshot.
var ErrOtherState = errors.New("the entries do not lead to the state of the snapshot")

// ReceiveReplacement reads the stream of another node's snapshot, whose Raft index is index. It verifies the files and
// the state hash. The caller closes the replacement.
func (f *FSM) ReceiveReplacement(stream io.Reader, index uint64) (*Replacement, error) {
	in := receiver{dir: f.dir}
	defer in.release()
	if _, err := io.Copy(&in, stream); err != nil {
		return nil, err
	}
	m, err := in.finish()
	if err != nil {
		return nil, err
	}
	return f.openReplacement(m, index)
}

// EmptyReplacement returns the state before the first entry. The caller closes it.
func (f *FSM) EmptyReplacement() (*Replacement, error) { return f.openReplacement(nil, 0) }

func (f *FSM) openReplacement(m *manifest, index uint64) (*Replacement, error) {
	db, err := f.openDatabase(m)
	if err != nil {
		return nil, err
	}
	r, err := openReplica(db, m)
	if err != nil {
		return nil, err
	}
	return &Replacement{f: f, replica: r, base: index, next: index + 1}, nil
}

// Index returns the index of the replacement's last entry.
func (r *Replacement) Index() uint64 { return r.store.Index() }

// pausedEntriesMax is how many entries a replacement may lack when the FSM pauses for it.
const pausedEntriesMax = 64

// Install applies the entries of log that the replacement lacks, and makes it the FSM's state. The FSM has applied Index.
// Subscribers see a restore only if the two states differ. After an error the FSM is unchanged.
func (r *Replacement) Install(log EntryReader) error {
	f := r.f
	for _, applied, _ := f.HashAt(0); applied >= r.next+pausedEntriesMax; _, applied, _ = f.HashAt(0) {
		if err := r.replay(log, applied); err != nil {
			return err
		}
	}
	f.changing.Lock()
	defer f.changing.Unlock()
	if r.base < f.restored { // up to there the log may have entries that were never committed, until Raft discards it
		return fmt.Errorf("the replacement began at index %d, and the state has since been restored at %d", r.base, f.restored)
	}
	if err := r.replay(log, f.store.Index()); err != nil {
		return err
	}
	if f.closed || r.Index() != f.store.Index() {
		return fmt.Errorf("the replacement is at index %d, and the state at %d", r.Index(), f.store.Index())
	}
	differs := r.store.Hash() != f.store.Hash()
	f.mu.Lock()
	old := f.replica
	f.replica = r.replica
	if differs {
		f.setReplica(r.replica)
	}
	f.mu.Unlock()
	r.replica = old
	if differs {
		f.notifyRestored()
	}
	return nil
}

// InstallAtSnapshot is Install while Raft is not running, for an FSM whose newest snapshot cannot be restored. It
// applies the entries up to that snapshot, and fails with ErrOtherState unless the result has the snapshot's hash.
func (r *Replacement) InstallAtSnapshot(log EntryReader) error {
	f := r.f
	want := f.snapshots.newest()
	if err := r.replay(log, want.Index); err != nil {
		return err
	}
	if r.Index() != want.Index || r.store.Hash() != want.Hash {
		return fmt.Errorf(
			"%w: the hash is %016x at index %d, instead of %016x at %d",
			ErrOtherState,
			r.store.Hash(),
			r.Index(),
			want.Hash,
			want.Index,
		)
	}
	f.changing.Lock()
	defer f.changing.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.replica
	f.setReplica(r.replica)
	r.replica = old
	return nil
}

func (r *Replacement) replay(log EntryReader, last uint64) error {
	for ; r.next <= last; r.next++ {
		var l raft.Log
		if err := log(r.next, &l); err != nil {
			return fmt.Errorf("entry %d: %w", r.next, err)
		}
		switch l.Type {
		case raft.LogCommand:
			e, err := DecodeEntry(l.Data)
			if err != nil {
				return err
			}
			r.store.Apply(l.Index, e)
			r.store.TakeKeyEvents()
		case raft.LogConfiguration:
			r.store.SetVoters(l.Index, VotersOf(raft.DecodeConfiguration(l.Data)))
		}
	}
	return nil
}

// Close deletes the replacement or, after Install, the state that it has replaced.
func (r *Replacement) Close() { r.close() }
