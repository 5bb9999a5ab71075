package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// applyKeyWrite runs a gateway's write on the keyspace, which only the first cell has.
func (s *Store) applyKeyWrite(c *wire.KeyWrite, res *wire.Result) {
	if s.cells.id() != wire.FirstCell {
		res.Code, res.Cell = wire.Code_OTHER_CELL, wire.FirstCell
		return
	}
	if len(c.GetOps()) > 0 {
		s.activity.recordWrite(actor{prefix: string(c.GetUser())}, s.timeUS)
	}
	res.Keys, res.Code = s.space.Apply(c, s.position, s.timeUS, s.budgetLeft())
}

// KeyEvent is a notification to subscribers of the keyspace.
type KeyEvent = keyspace.Event

// KeysMissed is the kind of KeyEvent that replaces the events skipped by restoring a
// snapshot.
const KeysMissed = keyspace.Missed

// TakeKeyEvents returns the events of the entries since the last call.
func (s *Store) TakeKeyEvents() []KeyEvent { return s.space.TakeEvents() }

// QueryKeys runs read-only keyspace operations. clockUS is the log time that the leader
// would stamp on an entry now. The result shares no memory with the store. It is nil if
// a TTL has ended since the last entry; the caller must then commit an entry first.
func (s *Store) QueryKeys(q *wire.KeyQuery, clockUS uint64) *wire.KeyAnswer {
	return s.space.Query(q, s.timeUS, clockUS)
}

// GetKey returns the string that a key holds. If it returns false, the caller must use
// QueryKeys.
func (s *Store) GetKey(key []byte, clockUS uint64) (value string, ok bool) {
	return s.space.Get(key, s.timeUS, clockUS)
}

// HasExpiredKeys reports whether expired keys remain. Each entry removes only a limited
// number.
func (s *Store) HasExpiredKeys() bool {
	at, ok := s.space.NextDeadline()
	return ok && at <= s.timeUS
}

// HasKeyWriters reports whether any gateway has ever registered to write keys.
func (s *Store) HasKeyWriters() bool { return s.space.HasWriters() }

// KeyCount returns the number of keys in the keyspace and the bytes charged for them.
func (s *Store) KeyCount() (keys int, bytes uint64) { return s.space.Len(), s.space.UsedBytes() }
