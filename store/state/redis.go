package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/table"
)

// keyspaceMirror is the range of engine keys in which the Redis keyspace, which lives in memory, stores a copy of
// itself for a restart. A Machine from New does not use it.
var keyspaceMirror = table.DeclareRaw(80, "keyspace")

// Keyspace returns the keys of Redis clients.
func (tx *Tx) Keyspace() *keyspace.Table { return tx.keyspace }

// QueryKeys runs read-only operations on the keys of Redis clients. clockUS is the log time that the leader would stamp
// on an entry now. The result shares no memory with the state. It is nil if the TTL of a key that was read has ended
// since the last entry. The caller must then commit an entry, which expires the key on all replicas, and try again.
func (r *Reader) QueryKeys(q *wire.KeyQuery, clockUS uint64) *wire.KeyAnswer {
	return r.keyspace.Query(q, r.TimeUS(), clockUS)
}

// GetKey is a fast path for the Redis command GET: it returns the value of a string key. clockUS is the current log
// time. It returns false if the key is missing, has another type or has just expired, and the caller must then use
// QueryKeys.
func (r *Reader) GetKey(key []byte, clockUS uint64) (value string, ok bool) {
	return r.keyspace.Get(key, r.TimeUS(), clockUS)
}

// HasExpiredKeys reports whether Redis keys remain whose TTL has ended. That can happen because each log entry removes
// only a limited number of them.
func (r *Reader) HasExpiredKeys() bool {
	at, ok := r.keyspace.NextDeadline()
	return ok && at <= r.TimeUS()
}

// HasKeyWriters reports whether any gateway has ever registered to write keys.
func (r *Reader) HasKeyWriters() bool { return r.keyspace.HasWriters() }

// KeyCount returns the number of Redis keys, and the bytes that they count against the Redis budget.
func (r *Reader) KeyCount() (keys int, bytes uint64) { return r.keyspace.Len(), r.keyspace.UsedBytes() }

// KeyQuotas returns the quotas on Redis keys, sorted by prefix, and the bytes used under each.
func (r *Reader) KeyQuotas() (list []*wire.KeyQuota, used []uint64) { return r.keyspace.Quotas() }

// Writer says on whose behalf a write was made: a Redis user, identified by its key prefix, or, if Sessions is set, any
// session.
type Writer struct {
	Prefix   string
	Sessions bool
}

// activity remembers the last two distinct Writers and when they wrote, the latest first. Two suffice for OthersWrote
// to tell a Redis gateway whether anybody else is using the log. It is only a hint and is not replicated: no command
// reads it, and snapshots omit it.
type activity [2]struct {
	Writer
	atUS uint64
	seen bool
}

// NoteWriter remembers who has just written, so that OthersWrote can report it.
func (tx *Tx) NoteWriter(by Writer) {
	a := &tx.activity
	if a[0].Writer != by {
		a[1] = a[0]
	}
	a[0].Writer, a[0].atUS, a[0].seen = by, tx.TimeUS(), true
}

// OthersWrote reports whether anybody but the Redis user with the given key prefix has written since the log time
// sinceUS: another Redis user, or any session.
func (r *Reader) OthersWrote(prefix string, sinceUS uint64) bool {
	other := r.activity[0]
	if other.Writer == (Writer{Prefix: prefix}) {
		other = r.activity[1]
	}
	return other.seen && other.atUS >= sinceUS
}
