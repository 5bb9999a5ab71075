package store

import (
	"fmt"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

// Store applies the log to the replicated state, which its Reader reads. It does no locking; the caller (package fsm)
// does. Reads may run concurrently with each other, but not with any method that Store declares itself.
type Store struct {
	*state.Reader
	machine *state.Machine
}

func storeOf(m *state.Machine) *Store { return &Store{m.Reader(), m} }

// New returns an empty store in memory, with no cluster id and log time 0.
func New() *Store { return storeOf(state.New()) }

// NewOutline returns a store that serves only to Load and describe a snapshot, in little memory; see state.NewOutline.
func NewOutline() *Store { return storeOf(state.NewOutline()) }

// Open returns the store in an engine, which is empty or holds the state after some entry. It reads no session.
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

// Snapshot takes a snapshot in constant time (S11).
func (s *Store) Snapshot() *Snapshot { return s.machine.Snapshot() }

// Apply applies the entry at log index, and returns one result per command, in order, and the events. A refused command
// has a result like any other and changes nothing. Results share memory with the tables and must not be modified.
//
// It panics if index is not above the last index, if the entry holds more than wire.EntryCommandsMax commands, or if a
// command is not CanApply. The caller must check these and stop the node first (S5).
func (s *Store) Apply(index uint64, e *wire.Entry) ([]*wire.Result, []Event) {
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

// ApplyWithoutResults is Apply for an entry whose results nobody reads, as on a follower.
func (s *Store) ApplyWithoutResults(index uint64, e *wire.Entry) []Event {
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
	return s.machine.BeginEntry(index, e)
}

// SetVoters applies the Raft configuration at log index, given the ids of its voters. It must be called in log order,
// like Apply, and returns events like Apply. Only a change of the voters starts a new voter configuration, so that a
// non-voter's joining does not interrupt a fence.
//
// It panics if index is not above the last one.
func (s *Store) SetVoters(index uint64, voters []string) []Event {
	if index <= s.Index() {
		panic("store: a configuration at or below the last entry")
	}
	tx := s.machine.Begin(index, 0)
	if voters = slices.Sorted(slices.Values(voters)); !slices.Equal(voters, tx.Cluster().GetVoters()) {
		tx.UpdateCluster(func(c *wire.ClusterRow) { c.VoterConfig, c.Voters = index, voters })
		tx.Emit(Event{Kind: EventVoters})
	}
	return s.machine.Commit()
}

// PushedSessions returns the ids of the sessions that pushed in the last entry, possibly with repeats. The slice is
// valid until the next Apply.
func (s *Store) PushedSessions() []string { return s.machine.PushedSessions() }

// TakeKeyEvents returns the keyspace's events of the entries since the last call.
func (s *Store) TakeKeyEvents() []KeyEvent { return s.machine.TakeKeyEvents() }
