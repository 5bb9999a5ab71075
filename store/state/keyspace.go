package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/table"
)

// keyspaceMirror is where the keyspace writes its changes, if the engine can be opened again.
var keyspaceMirror = table.DeclareRaw(80, "keyspace")

// Keyspace returns the keys of Redis clients.
func (tx *Tx) Keyspace() *keyspace.Table { return tx.keyspace }

// QueryKeys runs read-only keyspace operations. clockUS is the log time that the leader would stamp on an entry now. The
// result shares no memory with the state. It is nil if a TTL has ended since the last entry; the caller must then commit
// an entry first.
func (r *Reader) QueryKeys(q *wire.KeyQuery, clockUS uint64) *wire.KeyAnswer {
	return r.keyspace.Query(q, r.TimeUS(), clockUS)
}

// GetKey returns the string that a key holds. If it returns false, the caller must use QueryKeys.
func (r *Reader) GetKey(key []byte, clockUS uint64) (value string, ok bool) {
	return r.keyspace.Get(key, r.TimeUS(), clockUS)
}

// HasExpiredKeys reports whether expired keys remain. Each entry removes only a limited number.
func (r *Reader) HasExpiredKeys() bool {
	at, ok := r.keyspace.NextDeadline()
	return ok && at <= r.TimeUS()
}

// HasKeyWriters reports whether any gateway has ever registered to write keys.
func (r *Reader) HasKeyWriters() bool { return r.keyspace.HasWriters() }

// KeyCount returns the number of keys in the keyspace and the bytes charged for them.
func (r *Reader) KeyCount() (keys int, bytes uint64) { return r.keyspace.Len(), r.keyspace.UsedBytes() }

// KeyQuotas returns the quotas on Redis keys, sorted by prefix, and the bytes used under each.
func (r *Reader) KeyQuotas() (list []*wire.KeyQuota, used []uint64) { return r.keyspace.Quotas() }

// Writer is the source of a write: a user of the keyspace, or the sessions.
type Writer struct {
	Prefix   string
	Sessions bool
}

// activity remembers the last two writers, the latest first. It is a hint for gateways and not part of the replicated
// state: no rule reads it, and snapshots omit it.
type activity [2]struct {
	Writer
	atUS uint64
	seen bool
}

// NoteWriter records a write for OthersWrote.
func (tx *Tx) NoteWriter(by Writer) {
	a := &tx.activity
	if a[0].Writer != by {
		a[1] = a[0]
	}
	a[0].Writer, a[0].atUS, a[0].seen = by, tx.TimeUS(), true
}

// OthersWrote reports whether a session, or a user of the keyspace with another prefix, has written since a log time.
func (r *Reader) OthersWrote(prefix string, sinceUS uint64) bool {
	other := r.activity[0]
	if other.Writer == (Writer{Prefix: prefix}) {
		other = r.activity[1]
	}
	return other.seen && other.atUS >= sinceUS
}
