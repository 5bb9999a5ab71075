package store

import (
	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// applyKeyWrite runs a gateway's write on the key space.
func (s *Store) applyKeyWrite(c *wire.KeyWrite, res *wire.Result) {
	if len(c.GetOps()) > 0 {
		s.activity.note(actor{prefix: string(c.GetUser())}, s.timeUS)
	}
	res.Keys, res.Code = s.space.Apply(c, s.position, s.timeUS, s.budgetLeft())
}

// KeyEvent is what subscribers of the key space are notified of.
type KeyEvent = keyspace.Event

// KeysMissed is the kind of the event that stands for those that a snapshot has skipped.
const KeysMissed = keyspace.Missed

// TakeKeyEvents returns the events of the entries since the last call.
func (s *Store) TakeKeyEvents() []KeyEvent { return s.space.TakeEvents() }

// QueryKeys answers operations on the key space that change nothing. clockUS is log time
// as the leader would stamp an entry now. The answer shares nothing with the store. It is nil
// if a TTL has ended since the last entry: then commit another one first.
func (s *Store) QueryKeys(q *wire.KeyQuery, clockUS uint64) *wire.KeyAnswer {
	return s.space.Query(q, s.timeUS, clockUS)
}

// GetKey returns the string that a key holds. It reports false if only QueryKeys has the answer.
func (s *Store) GetKey(key []byte, clockUS uint64) (value string, ok bool) {
	return s.space.Get(key, s.timeUS, clockUS)
}

// KeysOverdue reports whether keys are left whose TTL has ended: an entry removes only so many.
func (s *Store) KeysOverdue() bool {
	at, ok := s.space.NextDeadline()
	return ok && at <= s.timeUS
}

// HasKeyWriters reports whether any gateway has registered to write keys. Once one has,
// the answer remains yes.
func (s *Store) HasKeyWriters() bool { return s.space.HasWriters() }

// KeyCount returns the number of keys in the key space, and what they are charged
// against the byte budget.
func (s *Store) KeyCount() (keys int, bytes uint64) { return s.space.Len(), s.space.Used() }
