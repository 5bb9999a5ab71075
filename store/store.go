package store

import (
	"fmt"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

// Store applies the log to the replicated state. The embedded Reader has the queries on that state. Store does no
// locking; the caller (package fsm) does. The methods of Reader may run concurrently with each other, but not with any
// other method of Store.
type Store struct {
	*state.Reader
	// BeforeRestore, if set, is called for each EndRestore that succeeds, while the state still has the session that the
	// command replaces. It must only read. A replay of a backup uses it to get that session with all its writes, also
	// those in the same entry.
	BeforeRestore func(*state.Reader, *wire.EndRestore)

	machine *state.Machine
}

func storeOf(m *state.Machine) *Store { return &Store{Reader: m.Reader(), machine: m} }

// New returns an empty store in memory, with no cluster id and log time 0.
func New() *Store { return storeOf(state.New()) }

// NewOutline returns an empty store for inspecting a snapshot in little memory. After Load it has the snapshot's hash,
// counts and small tables, but no sessions, and must not be changed.
func NewOutline() *Store { return storeOf(state.NewOutline()) }

// Open returns a store whose state is kept in the storage engine e. The engine is empty, or holds the state after some
// log entry. Open does not read the sessions, so its cost does not grow with their number.
func Open(e table.Engine) (*Store, error) {
	m, err := state.Open(e)
	if err != nil {
		return nil, err
	}
	return storeOf(m), nil
}

// Load returns a store in memory with the records of a Snapshot. See Store.Load.
func Load(next func() (*wire.SnapshotRecord, error)) (*Store, error) {
	s := New()
	if err := s.Load(next); err != nil {
		return nil, err
	}
	return s, nil
}

// Load fills an empty store with the records of a Snapshot. next returns io.EOF after the last record. Load verifies
// each row, the number of records and the state hash. After an error the store must not be used. WRONG_VERSION means that
// a newer build wrote the records.
func (s *Store) Load(next func() (*wire.SnapshotRecord, error)) error { return s.machine.Load(next) }

// Snapshot returns the present state, which the caller can write out while later entries are applied. It takes constant
// time (S11). The caller must close the snapshot.
func (s *Store) Snapshot() *state.Snapshot { return s.machine.Snapshot() }

// Apply applies the entry e, which has the given log index. It returns one result for each command, in order, and the
// events that tell other parts of the node what has changed. A refused command has a result like any other, and changes
// nothing. Results share memory with the tables, and must not be modified.
//
// Apply panics if index is not above the last applied index, if the entry holds more than wire.EntryCommandsMax
// commands, or if CanApply is false for a command. The caller must check these conditions first, and stop the node
// (S5).
func (s *Store) Apply(index uint64, e *wire.Entry) ([]*wire.Result, []state.Event) {
	tx := s.beginEntry(index, e)
	tx.NeedsResults = true
	results := make([]*wire.Result, len(e.GetCommands()))
	for place, c := range e.GetCommands() {
		s.machine.BeginCommand(place)
		results[place] = new(wire.Result)
		applyCommand(tx, c, results[place])
	}
	return results, s.machine.Commit()
}

// ApplyWithoutResults makes the same changes and returns the same events as Apply, but saves the work of building
// results. Use it for an entry whose results nobody reads, as on a follower.
func (s *Store) ApplyWithoutResults(index uint64, e *wire.Entry) []state.Event {
	tx := s.beginEntry(index, e)
	tx.NeedsResults = false
	unread := new(wire.Result)
	for place, c := range e.GetCommands() {
		s.machine.BeginCommand(place)
		applyCommand(tx, c, unread)
	}
	return s.machine.Commit()
}

func (s *Store) beginEntry(index uint64, e *wire.Entry) *state.Tx {
	if n := len(e.GetCommands()); index <= s.Index() || n > wire.EntryCommandsMax {
		panic(fmt.Sprintf("store: entry %d of %d commands after entry %d", index, n, s.Index()))
	}
	tx := s.machine.BeginEntry(index, e)
	tx.BeforeRestore = s.BeforeRestore
	return tx
}

// SetVoters applies the Raft configuration entry with the given log index, whose voters have the given ids. It must be
// called in log order, like Apply, and returns events like Apply. A configuration with the same voters is not recorded
// as a change, because a change of the voters invalidates the agreement to a pending fence, and a non-voter's joining
// should not do that.
//
// SetVoters panics if index is not above the last applied index.
func (s *Store) SetVoters(index uint64, voters []string) []state.Event {
	if index <= s.Index() {
		panic("store: a configuration at or below the last entry")
	}
	tx := s.machine.Begin(index, 0)
	if voters = slices.Sorted(slices.Values(voters)); !slices.Equal(voters, tx.Cluster().GetVoters()) {
		tx.UpdateCluster(func(c *wire.ClusterRow) { c.VoterConfig, c.Voters = index, voters })
		tx.Emit(state.Event{Kind: state.EventVoters})
	}
	return s.machine.Commit()
}

// PushedSessions returns the ids of the sessions that pushed in the last entry, possibly with repeats. The slice is
// valid until the next Apply.
func (s *Store) PushedSessions() []string { return s.machine.PushedSessions() }

// TakeKeyEvents returns the events about Redis keys, such as expiries, deletions and published messages, that the
// entries since the last call have caused.
func (s *Store) TakeKeyEvents() []keyspace.Event { return s.machine.TakeKeyEvents() }
