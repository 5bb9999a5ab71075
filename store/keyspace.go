package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// applyKeyWrite runs a gateway's write on the key space.
func (s *Store) applyKeyWrite(c *wire.KeyWrite, res *wire.Result) {
	if s.featureLevel < wire.LevelMessages {
		c = &wire.KeyWrite{Writer: c.GetWriter(), Seq: c.GetSeq(), Ack: c.GetAck(), Ops: s.known(c.GetOps()), User: c.GetUser(), WorkMax: c.GetWorkMax()}
	}
	if len(c.GetOps()) > 0 {
		s.activity.note(actor{prefix: string(c.GetUser())}, s.timeUS)
	}
	res.Keys, res.Code = s.space.Apply(c, s.position, s.timeUS, s.budgetLeft())
}

// levelOf returns the feature level from which on the cluster has a kind of operation.
func levelOf(kind wire.KeyOpKind) uint32 {
	switch kind {
	case wire.KeyOpKind_KEY_OP_KIND_RECORD, wire.KeyOpKind_KEY_OP_KIND_EXPECT, wire.KeyOpKind_KEY_OP_KIND_HINCR:
		return wire.LevelScripts
	case wire.KeyOpKind_KEY_OP_KIND_SISMEMBER, wire.KeyOpKind_KEY_OP_KIND_SMEMBERS,
		wire.KeyOpKind_KEY_OP_KIND_SADD, wire.KeyOpKind_KEY_OP_KIND_SREM, wire.KeyOpKind_KEY_OP_KIND_SPOP:
		return wire.LevelSets
	case wire.KeyOpKind_KEY_OP_KIND_LRANGE, wire.KeyOpKind_KEY_OP_KIND_ZRANGE, wire.KeyOpKind_KEY_OP_KIND_ZSCORE,
		wire.KeyOpKind_KEY_OP_KIND_ZRANK, wire.KeyOpKind_KEY_OP_KIND_LPUSH, wire.KeyOpKind_KEY_OP_KIND_LCUT,
		wire.KeyOpKind_KEY_OP_KIND_LREM, wire.KeyOpKind_KEY_OP_KIND_ZADD, wire.KeyOpKind_KEY_OP_KIND_ZREM,
		wire.KeyOpKind_KEY_OP_KIND_ZCUT:
		return wire.LevelLists
	case wire.KeyOpKind_KEY_OP_KIND_APPEND, wire.KeyOpKind_KEY_OP_KIND_PUBLISH:
		return wire.LevelMessages
	}
	return 0
}

// known returns operations without the kinds that came with a higher feature level than the
// cluster has. Older builds do not know them, and all replicas must answer alike.
func (s *Store) known(ops []*wire.KeyOp) []*wire.KeyOp {
	if s.featureLevel >= wire.LevelMessages {
		return ops
	}
	ops = slices.Clone(ops)
	for i, op := range ops {
		if levelOf(op.GetKind()) > s.featureLevel {
			ops[i] = &wire.KeyOp{}
		}
	}
	return ops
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
	return s.space.Query(&wire.KeyQuery{Ops: s.known(q.GetOps()), WorkMax: q.GetWorkMax()}, s.timeUS, clockUS)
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
