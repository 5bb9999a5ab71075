package fsm

import (
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// Replacement is the state of another node's snapshot, which is to take the place of a damaged one while entries are applied.
type Replacement struct {
	f *FSM
	replica
	next uint64 // the index of the first entry that it lacks
}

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
	db, err := f.dir.Open(&m.Checkpoint)
	if err != nil {
		return nil, err
	}
	r, err := openReplica(db, m)
	if err != nil {
		return nil, err
	}
	return &Replacement{f, r, index + 1}, nil
}

// Index returns the index of the replacement's last entry.
func (r *Replacement) Index() uint64 { return r.store.Index() }

// pausedEntriesMax is how many entries a replacement may lack when the FSM pauses for it.
const pausedEntriesMax = 64

// Install applies the entries of log that the replacement lacks, and makes it the FSM's state. The FSM has applied Index.
// Subscribers see a restore only if the two states differ. After an error the FSM is unchanged.
func (r *Replacement) Install(log raft.LogStore) error {
	f := r.f
	for _, applied, _ := f.HashAt(0); applied >= r.next+pausedEntriesMax; _, applied, _ = f.HashAt(0) {
		if err := r.replay(log, applied); err != nil {
			return err
		}
	}
	f.changing.Lock()
	defer f.changing.Unlock()
	if err := r.replay(log, f.store.Index()); err != nil {
		return err
	}
	if f.closed || r.Index() != f.store.Index() {
		return fmt.Errorf("the replacement is at index %d, and the state at %d", r.Index(), f.store.Index())
	}
	differs := r.store.Hash() != f.store.Hash()
	f.mu.Lock()
	old := f.replica
	if f.replica = r.replica; differs {
		f.setReplica(r.replica)
	}
	f.mu.Unlock()
	if r.replica = old; differs {
		f.notifyRestored()
	}
	return nil
}

func (r *Replacement) replay(log raft.LogStore, last uint64) error {
	for ; r.next <= last; r.next++ {
		var l raft.Log
		if err := log.GetLog(r.next, &l); err != nil {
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
