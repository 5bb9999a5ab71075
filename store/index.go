package store

import (
	"cmp"
	"slices"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// indexes are derived from the tables. They are not part of snapshots or the hash, and
// Load rebuilds them. No output depends on the order of their maps.
type indexes struct {
	// byOwner indexes sessions by (worker, incarnation), so that a fence touches no
	// session, and finding ownerless sessions costs only as much as the result (S2).
	byOwner map[owner]*ownerIndex
	// usage holds the totals of each identity and each address; see usageKeys.
	usage map[uint64]usage
	// attached counts sessions with an attachment.
	attached int
	// expiry orders the detached sessions by the end of their TTL (S8).
	expiry *btree.BTreeG[deadline]
	// begun orders the active migrations by deadline. open holds the ids of begun and
	// pivoted migrations. ended orders the other migrations by their end time.
	begun *btree.BTreeG[migrationTime]
	open  *btree.BTreeG[uint64]
	ended *btree.BTreeG[migrationTime]
	// nonces finds a migration by its Begin's nonce (S10).
	nonces map[string]uint64
	// openJobs holds the ids of the jobs that have not ended. jobNonces finds a job by
	// its StartJob's nonce.
	openJobs  *btree.BTreeG[uint64]
	jobNonces map[string]uint64
	// closedExpiry orders the closed records by when they may be removed.
	closedExpiry *btree.BTreeG[*closed]
	// idle holds the sessions that a new session of the same identity may evict.
	idle *btree.BTreeG[idleSession]
	// lapsing orders the revocations that expire by their expiry time.
	lapsing *btree.BTreeG[*revocation]
	runners runnerIndex
	kept    keptIndex
}

// ownerIndex holds the sessions of one incarnation. awake is the subset with a client
// or an alarm, which is assigned first when the incarnation is lost. alarms orders
// sessions by their first alarm.
type ownerIndex struct {
	ids      *btree.BTreeG[string]
	awake    *btree.BTreeG[string]
	alarms   *btree.BTreeG[deadline]
	attached int
	versions map[uint32]int // counts the sessions by state version
}

func newOwnerIndex() *ownerIndex {
	opts := btree.Options{NoLocks: true}
	return &ownerIndex{
		ids: btree.NewBTreeGOptions(lessString, opts), awake: btree.NewBTreeGOptions(lessString, opts),
		alarms: btree.NewBTreeGOptions(lessDeadline, opts), versions: map[uint32]int{},
	}
}

// deadline is an index entry that orders a session by a log time.
type deadline struct {
	us uint64
	id string
}

// migrationTime is an index entry that orders a migration by a log time.
type migrationTime struct{ us, id uint64 }

func lessString(a, b string) bool { return a < b }
func lessUint(a, b uint64) bool   { return a < b }

func lessDeadline(a, b deadline) bool {
	if a.us != b.us {
		return a.us < b.us
	}
	return a.id < b.id
}

func lessMigrationTime(a, b migrationTime) bool {
	if a.us != b.us {
		return a.us < b.us
	}
	return a.id < b.id
}

func newIndexes() indexes {
	opts := btree.Options{NoLocks: true}
	return indexes{
		byOwner:      map[owner]*ownerIndex{},
		runners:      runnerIndex{},
		usage:        map[uint64]usage{},
		expiry:       btree.NewBTreeGOptions(lessDeadline, opts),
		begun:        btree.NewBTreeGOptions(lessMigrationTime, opts),
		open:         btree.NewBTreeGOptions(lessUint, opts),
		ended:        btree.NewBTreeGOptions(lessMigrationTime, opts),
		nonces:       map[string]uint64{},
		closedExpiry: btree.NewBTreeGOptions(lessClosedExpiry, opts),
		idle:         btree.NewBTreeGOptions(lessIdle, opts),
		lapsing:      btree.NewBTreeGOptions(lessRevocationExpiry, opts),

		openJobs:  btree.NewBTreeGOptions(lessUint, opts),
		jobNonces: map[string]uint64{},
	}
}

// rowKeys holds the fields of a row that the indexes and totals depend on. beginRowEdit
// captures them before a change, and endRowEdit applies the difference.
type rowKeys struct {
	owner    owner
	expires  uint64
	attached bool
	due      uint64 // see row.dueUS
	bytes    uint64
	hash     uint64
	idle     idleKey
	runners  []owner
	version  uint32
	kept     int
}

func indexKeysOf(r *row) rowKeys {
	return rowKeys{r.owner, r.expiresUS, r.hasAttachedClient(), r.dueUS(), r.bytes, r.hash, idleKeyOf(r), r.taskRunners(), r.stateVersion, r.keptFailures()}
}

// beginRowEdit returns a modifiable version of r, and the index keys to pass to endRowEdit.
// The first edit after a snapshot clones the row. Until endRowEdit the table holds the row
// unpacked, so that lookups within the same command see the changes.
func (s *Store) beginRowEdit(r *row) (*row, rowKeys) {
	switch r.gen {
	case s.gen:
	case genUnpacked:
		r.rehashAll(&s.h)
		r.gen = s.gen
		s.sessions.Set(slot{live: r})
	default:
		r = r.clone(s.gen)
		s.sessions.Set(slot{live: r})
	}
	return r, indexKeysOf(r)
}

// endRowEdit ends an edit: it updates the hash, the byte totals and the indexes.
func (s *Store) endRowEdit(r *row, old rowKeys) {
	r.hash = s.h.hashRow(r)
	s.sum ^= old.hash ^ r.hash
	s.used += r.bytes - old.bytes
	now := indexKeysOf(r)
	s.runners.update(r.id, old.runners, now.runners)
	s.kept.update(r.id, old.kept, now.kept)
	if now.bytes != old.bytes || now.attached != old.attached {
		s.addUsage(r, 0, int64(now.bytes-old.bytes), asInt(now.attached)-asInt(old.attached))
	}
	id, detached := r.id, !now.attached
	if detached {
		id = s.storeRow(r) // id is part of the new packed string; the indexes must release the old string
	}
	if detached || old.owner != now.owner || old.attached != now.attached || old.due != now.due || old.version != now.version {
		s.unindexSession(r.id, old)
		s.indexSession(id, now)
	}
	if detached || old.expires != now.expires {
		s.unindexExpiry(r.id, old)
		s.indexExpiry(id, now)
	}
}

func asInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// addRow adds a new row.
func (s *Store) addRow(r *row) {
	s.indexExpiry(s.addRowWithoutExpiry(r), indexKeysOf(r))
}

// addRowWithoutExpiry adds a new row to the table and to all indexes except expiry.
func (s *Store) addRowWithoutExpiry(r *row) (id string) {
	r.gen = s.gen
	r.hash = s.h.hashRow(r)
	s.sum ^= r.hash
	s.used += r.bytes
	s.cells.sessionsIn[wire.SlotOf(r.id)]++
	s.addUsage(r, 1, int64(r.bytes), asInt(r.hasAttachedClient()))
	id = s.storeRow(r)
	s.indexSession(id, indexKeysOf(r))
	s.runners.update(id, nil, r.taskRunners())
	s.kept.update(id, 0, r.keptFailures())
	return id
}

// removeRow deletes a row from the table and the indexes. A snapshot may still hold it.
func (s *Store) removeRow(r *row) {
	if r.gen == genUnpacked {
		r.rehashAll(&s.h)
	}
	s.sum ^= r.hash
	s.used -= r.bytes
	s.cells.sessionsIn[wire.SlotOf(r.id)]--
	s.addUsage(r, -1, -int64(r.bytes), -asInt(r.hasAttachedClient()))
	s.sessions.Delete(slot{live: r})
	keys := indexKeysOf(r)
	s.runners.update(r.id, keys.runners, nil)
	s.kept.update(r.id, keys.kept, 0)
	s.unindexSession(r.id, keys)
	s.unindexExpiry(r.id, keys)
}

func (s *Store) indexSession(id string, k rowKeys) {
	g := s.byOwner[k.owner]
	if g == nil {
		g = newOwnerIndex()
		s.byOwner[k.owner] = g
	}
	g.ids.Set(id)
	g.versions[k.version]++
	if k.attached || k.due != 0 {
		g.awake.Set(id)
	}
	if k.attached {
		g.attached++
		s.attached++
	}
	if k.due != 0 {
		g.alarms.Set(deadline{k.due, id})
	}
	if k.idle.holder != 0 {
		s.idle.Set(idleSession{k.idle, id})
	}
}

func (s *Store) unindexSession(id string, k rowKeys) {
	g := s.byOwner[k.owner]
	g.ids.Delete(id)
	if g.versions[k.version]--; g.versions[k.version] == 0 {
		delete(g.versions, k.version)
	}
	if k.attached || k.due != 0 {
		g.awake.Delete(id)
	}
	if k.attached {
		g.attached--
		s.attached--
	}
	if k.due != 0 {
		g.alarms.Delete(deadline{k.due, id})
	}
	if k.idle.holder != 0 {
		s.idle.Delete(idleSession{k.idle, id})
	}
	if g.ids.Len() == 0 {
		delete(s.byOwner, k.owner)
	}
}

func (s *Store) indexExpiry(id string, k rowKeys) {
	if k.expires != 0 {
		s.expiry.Set(deadline{k.expires, id})
	}
}

// loadExpiries adds many sessions to the expiry index. Sorted insertion takes a third
// of the time.
func (s *Store) loadExpiries(list []deadline) {
	slices.SortFunc(list, func(a, b deadline) int { return cmp.Or(cmp.Compare(a.us, b.us), cmp.Compare(a.id, b.id)) })
	for _, d := range list {
		s.expiry.Load(d)
	}
}

func (s *Store) unindexExpiry(id string, k rowKeys) {
	if k.expires != 0 {
		s.expiry.Delete(deadline{k.expires, id})
	}
}

// setMigration inserts or replaces a migration, which is then immutable.
func (s *Store) setMigration(m *migration) {
	if old, ok := s.migrations.Get(m); ok {
		s.unindexMigration(old)
	}
	m.hash = s.h.hashMigration(m)
	s.sum ^= m.hash
	s.migrations.Set(m)
	s.nonces[string(m.nonce)] = m.id
	switch m.phase {
	case wire.Phase_PHASE_BEGUN:
		s.begun.Set(migrationTime{m.deadlineUS, m.id})
		s.open.Set(m.id)
	case wire.Phase_PHASE_PIVOTED:
		s.open.Set(m.id)
	default:
		s.ended.Set(migrationTime{m.endedUS, m.id})
	}
}

func (s *Store) unindexMigration(m *migration) {
	s.sum ^= m.hash
	s.begun.Delete(migrationTime{m.deadlineUS, m.id})
	s.open.Delete(m.id)
	s.ended.Delete(migrationTime{m.endedUS, m.id})
	delete(s.nonces, string(m.nonce))
}

// pruneMigrations limits the number of ended migrations by dropping the migrations that ended
// first. If it dropped them in the order of their beginning, a slow migration would be dropped
// by the command that ends it.
func (s *Store) pruneMigrations() {
	for s.ended.Len() > wire.EndedMigrationsMax {
		oldest, _ := s.ended.Min()
		m, _ := s.migrations.Delete(&migration{id: oldest.id})
		s.unindexMigration(m)
	}
}
