package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/table"
)

// Tx changes the state. Pass it to the Put and Delete methods of tables.
//
// Changes take effect at once, and cannot be undone. So a command checks everything before it changes anything (P8).
// The exception are the headers of sessions: see Edit.
type Tx struct {
	Reader
	table.Writable

	// NeedsResults is false if nobody reads the results of the entry. A command may then omit their costly fields, but
	// must make the same changes (S4).
	NeedsResults bool

	edited []*Session // the values of Reader.editing, in the order in which they were opened
	// These belong to the entry that is being applied.
	wallUS             int64
	events             []Event
	pushed             []string // see Machine.PushedSessions
	pushedBytes        int      // the size of the pushes that were added, or left an outbox
	revocationsChanged bool     // a revocation of an identity has changed

	hasVoidRows bool // rows of ended handoffs may remain
	buffers     rowBuffers
}

// rowBuffers holds the rows that nearly every Write passes to a table. A local variable would be allocated each time.
type rowBuffers struct {
	entry  entry
	reply  Reply
	record Record
}

// WallUS returns the leader's wall clock in the present entry, in Unix microseconds. It is for display only.
func (tx *Tx) WallUS() int64 { return tx.wallUS }

// Edit returns the header of a session, or nil. The caller may change it, and the rows in its spaces. Each call within
// one command returns the same header, which is stored when the command ends. Indexes and sums follow only then.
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

// Flush stores the headers that Edit has returned. They must not be used afterwards.
func (tx *Tx) Flush() {
	for _, s := range tx.edited {
		if tx.editing[s.ID] == s {
			Sessions.Put(tx, s)
			delete(tx.editing, s.ID)
		}
	}
	clear(tx.edited)
	tx.edited = tx.edited[:0]
}

// Machine is the state as the log sees it: it begins and ends the entries that a Tx applies.
type Machine struct {
	reader Reader
	tx     Tx
	// mirror is set if the keyspace writes its changes to the engine.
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
	return m
}

// readResident fills the resident state from the tables.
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

// Begin begins the changes at a log index, which is above the last one. No time passes, and no row expires.
func (m *Machine) Begin(index uint64, wallUS int64) *Tx {
	tx := &m.tx
	tx.progress.position, tx.wallUS = CommandPosition(index, 0), wallUS
	clear(tx.pushed)
	tx.pushed = tx.pushed[:0]
	return tx
}

// BeginEntry is Begin for an entry of commands. It advances log time, and removes the rows that have expired.
func (m *Machine) BeginEntry(index uint64, e *wire.Entry) *Tx {
	tx := m.Begin(index, e.GetWallUs())
	tx.progress.timeUS = max(tx.progress.timeUS, SaturatingAdd(e.GetTimeUs(), tx.JumpedUS()))
	table.Sweep(tx, tx.Times(), func(session string) *table.Space { return &tx.Edit(session).Rows })
	tx.Flush()
	tx.sweepKeyring()
	tx.keyspace.RemoveExpired(tx.TimeUS())
	return tx
}

// BeginCommand begins the command at a place, from 0, in the present entry.
func (m *Machine) BeginCommand(place int) {
	m.tx.Flush()
	m.tx.progress.position = CommandPosition(m.tx.Index(), place)
}

// Commit ends the changes of a log index, and returns their events. The index commits with them.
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

// CommitPart lets the engine write back the changes so far. It is for a change of all sessions outside the log, after
// whose failure the engine is not opened again.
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
