package raftlog

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// voteKey is the only key of a VoteStore.
var voteKey = []byte("state")

// The keys under which raft stores its term and its last vote.
const (
	TermKey      = "CurrentTerm"
	VoteTermKey  = "LastVoteTerm"
	CandidateKey = "LastVoteCand"
)

// errNotFound has the text by which raft recognizes a key without a value.
var errNotFound = errors.New("not found")

// voteState is all that the vote file holds. It is stored as one value with a checksum, because bbolt has none for
// its keys and values.
type voteState struct {
	Values map[string][]byte `json:"values"`
	// Mark is an index that the log has reached, and Snapshot the index of a complete snapshot. A start that finds
	// less than either has lost entries.
	Mark     uint64 `json:"mark"`
	Snapshot uint64 `json:"snapshot"`
	// SnapshotID names that snapshot, and SnapshotSum is its metadataSum.
	SnapshotID  string `json:"snapshot_id"`
	SnapshotSum uint64 `json:"snapshot_sum"`
}

// vote implements raft.StableStore. Each write also records how far the log is synced, so a node's periodic write
// keeps the mark current without any sync for each entry.
type vote struct {
	store VoteStore
	// check is called after each write.
	check func() error
	// synced is the index up to which the log is synced. Invariant: it is lowered, and the mark with it, before entries are removed
	// from the log's end.
	synced atomic.Uint64
	state  atomic.Pointer[voteState] // as on disk; immutable
	// writing serializes the writes. It is not a mutex, behind which virtual time would not pass.
	writing chan struct{}
	closed  bool // guarded by writing
	// voteTerm is the term of a vote whose candidate raft has yet to set. Only raft's main loop uses it.
	voteTerm []byte
}

// readVote reads the state of store. found is false if store is empty.
func readVote(store VoteStore) (v *vote, found bool, err error) {
	v = &vote{store: store, check: func() error { return nil }, writing: make(chan struct{}, 1)}
	state := &voteState{}
	v.state.Store(state)
	raw, err := store.Get(voteKey)
	if err != nil || len(raw) == 0 {
		return v, false, IgnoreNotFound(err)
	}
	body, sum := raw[:max(0, len(raw)-walSumSize)], raw[max(0, len(raw)-walSumSize):]
	if len(sum) < walSumSize || binary.BigEndian.Uint64(sum) != xxhash.Sum64(body) {
		return nil, true, errors.New("the checksum of its vote is wrong")
	}
	return v, true, json.Unmarshal(body, state)
}

// IgnoreNotFound returns the error of a read from a raft.StableStore, or nil if the key has no value. hashicorp/raft defines that
// case only by the text of the error.
func IgnoreNotFound(err error) error {
	if err != nil && err.Error() == errNotFound.Error() {
		return nil
	}
	return err
}

// update applies change, which may be nil, and syncs the state with the current mark.
func (v *vote) update(change func(*voteState)) error {
	v.writing <- struct{}{}
	defer func() { <-v.writing }()
	if v.closed {
		return os.ErrClosed
	}
	next := *v.state.Load()
	next.Mark = v.synced.Load()
	if change != nil {
		change(&next)
	}
	body, err := json.Marshal(next)
	if err == nil {
		err = v.store.Set(voteKey, binary.BigEndian.AppendUint64(body, xxhash.Sum64(body)))
	}
	if err != nil {
		return err
	}
	v.state.Store(&next)
	return v.check()
}

// close waits for a write in progress, and closes the store.
func (v *vote) close() error {
	v.writing <- struct{}{}
	defer func() { <-v.writing }()
	v.closed = true
	return v.store.Close()
}

// lowerMark records that the log may end at index from now on.
func (v *vote) lowerMark(index uint64) error {
	v.writing <- struct{}{} // waits for a write that has read the former index
	v.synced.Store(min(v.synced.Load(), index))
	<-v.writing
	if v.state.Load().Mark <= index {
		return nil
	}
	return v.update(nil)
}

func (v *vote) Get(key []byte) ([]byte, error) {
	value, ok := v.state.Load().Values[string(key)]
	if !ok {
		return nil, errNotFound
	}
	return value, nil
}

// Set stores a vote in one write. Raft sets its term first and its candidate second. After a crash in between, the
// candidate of the former vote would count as the candidate of the new term (hashicorp/raft#661).
func (v *vote) Set(key, value []byte) error {
	if string(key) == VoteTermKey {
		v.voteTerm = slices.Clone(value)
		return nil
	}
	return v.update(func(s *voteState) {
		values := map[string][]byte{}
		maps.Copy(values, s.Values)
		if string(key) == CandidateKey && v.voteTerm != nil {
			values[VoteTermKey] = v.voteTerm
		}
		values[string(key)], s.Values = append([]byte{}, value...), values
	})
}

func (v *vote) GetUint64(key []byte) (uint64, error) {
	value, err := v.Get(key)
	if len(value) != 8 {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

func (v *vote) SetUint64(key []byte, n uint64) error {
	return v.Set(key, binary.BigEndian.AppendUint64(nil, n))
}
