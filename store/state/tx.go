package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/table"
)

// Tx changes the state. Pass it to the Put and Delete methods of tables.
//
// Changes cannot be undone, so a command checks everything before it changes anything (P8). They take effect at once,
// except that a session's main row is stored only when the command ends; see Edit.
type Tx struct {
	Reader
	table.Writable

	// NeedsResults is false if nobody reads the results of the entry. A command may then omit their costly fields, but
	// must make the same changes (S4).
	NeedsResults bool
	// BeforeRestore is that of store.Store, and may be nil.
	BeforeRestore func(*Reader, *wire.EndRestore)

	edited []*Session // the values of Reader.editing, in the order in which they were opened
	// The following fields describe the entry that is being applied.
	wallUS int64
	events []Event
	pushed []string // see Machine.PushedSessions
	// pushedBytes is the size of the pushes that were added, or that left an outbox. sweepPushes may delete that much
	// more.
	pushedBytes        int
	revocationsChanged bool   // a revocation without a session has changed
	servedSite         string // the last site that was found to be open and to have served, or ""

	hasVoidRows bool // ended handoffs between cells may have left rows to delete
	buffers     rowBuffers
}

// rowBuffers holds reusable rows of the kinds that nearly every Write stores. A local variable would escape to the heap
// when it is passed to a table, and cost an allocation each time.
type rowBuffers struct {
	entry  entry
	reply  Reply
	record Record
}

// WallUS returns the leader's wall clock in the present entry, in Unix microseconds. It is for display only.
func (tx *Tx) WallUS() int64 { return tx.wallUS }

// Edit returns the main row of a session for the caller to change, or nil if the session does not exist. The caller may
// also change the rows in the session's spaces. All calls within one command return the same pointer. The row is stored
// when the command ends or Flush is called, and only then are its indexes and sums updated.
func (tx *Tx) Edit(id string) *Session {
	s := tx.editing[id]
	if s == nil {
		if s = Sessions.Edit(tx, SessionKey(table.NewKey(), id)); s != nil {
			tx.track(s)
		}
	}
	return s
}

func (tx *Tx) track(s *Session) { tx.editing[s.ID], tx.edited = s, append(tx.edited, s) }

// Flush stores the sessions that Edit has returned. The caller must not use these pointers afterwards.
func (tx *Tx) Flush() {
	for _, s := range tx.edited {
		if tx.editing[s.ID] == s {
			tx.refundPending(s)
			tx.readOmittedValue(s)
			Sessions.Put(tx, s)
			delete(tx.editing, s.ID)
		}
	}
	tx.tables.EndRecall()
	clear(tx.edited)
	tx.edited = tx.edited[:0]
}

// Machine holds the replicated state, and marks the boundaries of the log entries that change it. For each entry, call
// BeginEntry, then BeginCommand before each command, and finally Commit.
type Machine struct {
	reader Reader
	tx     Tx
	// mirror is the range of engine keys to which the Redis keyspace writes its changes. It is nil for a state that
	// lives only in memory.
	mirror *table.Raw
}

// New returns an empty state in memory.
func New() *Machine { return open(table.Open(table.NewMemory()), keyspace.New()) }

// Open returns the state in an engine, which is empty or holds the state after some entry. It reads the small tables and
// the keyspace, but no session. It fails if the keyspace is malformed.
func Open(e table.Engine) (*Machine, error) {
	tables := table.Open(e)
	mirror := keyspaceMirror(tables)
	keys, err := keyspace.Open(mirror)
	if err != nil {
		return nil, err
	}
	m := open(tables, keys)
	m.mirror = &mirror
	return m, nil
}

func open(tables *table.Tx, keys *keyspace.Table) *Machine {
	m := &Machine{reader: Reader{Readable: tables.SharedReader(), resident: &resident{tables: tables, keyspace: keys}}}
	m.tx = Tx{Reader: m.reader, Writable: tables, hasVoidRows: true}
	m.tx.Readable, m.tx.editing = tables.Reader(), map[string]*Session{}
	m.readResident()
	tables.SetLevel(m.reader.FeatureLevel())
	return m
}

// readResident reads from the tables the part of the state that is always kept in memory, such as the cluster's row and
// the API tokens.
func (m *Machine) readResident() {
	r := &m.reader
	if p := progressTable.Get(r, nil); p != nil {
		r.progress = *p
	}
	if r.cluster = clusterTable.Get(r, nil); r.cluster == nil {
		r.cluster = &wire.ClusterRow{}
	}
	r.cell, r.roster, r.bound, r.apiTokens = cellTable.Get(r, nil), readRoster(r), readBoundMessages(r), readAPITokens(r)
	if r.cell != nil {
		m.tx.RebuildClaims()
	}
}

// Reader returns the reader of the present state.
func (m *Machine) Reader() *Reader { return &m.reader }

// Begin returns the Tx for changes at a log index that has no commands, such as a change of the voters. The index must
// be above the last one. Unlike BeginEntry, it does not advance log time or remove expired rows. wallUS is the leader's
// wall clock, in Unix microseconds.
func (m *Machine) Begin(index uint64, wallUS int64) *Tx {
	tx := &m.tx
	tx.progress.position, tx.wallUS = CommandPosition(index, 0), wallUS
	clear(tx.pushed)
	tx.pushed = tx.pushed[:0]
	tx.servedSite = ""
	return tx
}

// BeginEntry returns the Tx for applying the commands of the entry e at a log index. It first advances log time to the
// entry's time stamp, and removes the rows and keys that have expired.
func (m *Machine) BeginEntry(index uint64, e *wire.Entry) *Tx {
	tx := m.Begin(index, e.GetWallUs())
	tx.progress.timeUS = max(tx.progress.timeUS, SaturatingAdd(e.GetTimeUs(), tx.JumpedUS()))
	table.Sweep(tx, tx.Times(), func(session string) *table.Space { return &tx.Edit(session).Rows })
	tx.Flush()
	tx.sweepKeyring()
	tx.keyspace.RemoveExpired(tx.TimeUS())
	return tx
}

// BeginCommand prepares the Tx for the next command of the current entry. It stores the sessions that the previous
// command has edited. The argument is the command's index in the entry, counted from 0.
func (m *Machine) BeginCommand(place int) {
	m.tx.Flush()
	m.tx.progress.position = CommandPosition(m.tx.Index(), place)
}

// Commit ends the entry that Begin or BeginEntry has started, and returns its events. It commits the changes to the
// engine together with the entry's log index, so that a reopened engine knows where to continue.
func (m *Machine) Commit() []Event {
	tx := &m.tx
	tx.Flush()
	tx.sweepPushes()
	tx.sweepVoidRows()
	if tx.revocationsChanged && tx.Cells().ID() == wire.FirstCell { // its record has their sum
		tx.PublishRecord(nil)
	}
	progressTable.Put(tx, &tx.progress)
	m.commitEngine()
	tx.buffers = rowBuffers{} // they may hold large values
	events := tx.events
	tx.events, tx.pushedBytes, tx.revocationsChanged = nil, 0, false
	return events
}

// CommitPart commits the changes so far to the engine in the middle of a log index, and discards their events. An
// offline recovery, which rewrites all sessions, calls it so that the changes need not all stay in memory. The engine
// then holds an incomplete state, so it must not be reopened if the recovery fails.
func (m *Machine) CommitPart() {
	m.tx.Flush()
	m.tx.events = nil
	m.commitEngine()
}

func (m *Machine) commitEngine() {
	if m.mirror != nil {
		m.tx.keyspace.WriteChanges(m.mirror)
	}
	m.tx.tables.Commit()
}

// PushedSessions returns the ids of the sessions that pushed in the last entry, possibly with repeats. The slice is
// valid until the next entry begins.
func (m *Machine) PushedSessions() []string { return m.tx.pushed }

// TakeKeyEvents returns the keyspace's events since the last call.
func (m *Machine) TakeKeyEvents() []keyspace.Event { return m.tx.keyspace.TakeEvents() }
