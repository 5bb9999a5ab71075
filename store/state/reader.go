package state

import (
	"encoding/binary"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/table"
)

// Reader reads the state after a log entry. It does no locking: readers may run concurrently with each other, but not
// with a Tx. The messages and slices that it returns stay valid for ever. They may be shared, and must not be modified.
type Reader struct {
	table.Readable
	*resident
	// editing holds, by session id, the rows that the running command has got from Tx.Edit, and that are not stored
	// yet. Reads consult it first, so that the command sees its own changes. It is nil outside a Tx.
	editing map[string]*Session
}

// resident is the part of the state that is always in memory: the rows that nearly every command reads, the indexes
// that derive from small tables, and the keyspace.
type resident struct {
	tables    *table.Tx
	progress  progress
	cluster   *wire.ClusterRow
	cell      *wire.CellRow // nil until the cluster has had a second cell
	roster    roster
	bound     boundMessages
	apiTokens apiTokenIndex
	// keyspace holds the keys of Redis clients. It keeps its own hash and byte count.
	keyspace     *keyspace.Table
	activity     activity
	recentWrites recentWrites
}

// Hash returns the hash of the whole state in constant time. It is equal on all replicas that have applied the same entries.
func (r *Reader) Hash() uint64 {
	b := binary.BigEndian.AppendUint64(nil, r.tables.Reader().LastSpace())
	quotas, _ := r.KeyQuotas()
	for _, q := range quotas {
		b = table.Key(b).Text(q.GetPrefix()).Uint(q.GetBytes()).Uint(q.GetNext())
	}
	return r.tables.Reader().Hash() ^ r.keyspace.Hash() ^ xxhash.Sum64(b)
}

// NextDeadline returns the earliest log time at which the state changes by itself, or the leader has work: the end of a
// TTL, a timer, the deadline of a migration or a job, or the expiry of a row. ok is false if there is none.
func (r *Reader) NextDeadline() (us uint64, ok bool) {
	us = math.MaxUint64
	consider := func(at uint64, found bool) {
		if found {
			us, ok = min(us, at), true
		}
	}
	considerFirst := func(key table.Key, found bool) {
		at, _ := key.CutUint()
		consider(at, found)
	}
	consider(table.NextExpiry(r, r.JumpedUS()))
	consider(r.keyspace.NextDeadline())
	consider(r.firstSessionDeadline())
	considerFirst(sessionsByExpiry.First(r, table.Range{}))
	considerFirst(migrationsByDeadline.First(r, table.Range{}))
	for _, g := range r.ownerGroups() { // a timer that is already due waits for its owner, not for log time
		considerFirst(sessionsByDue.First(r, table.Range{Prefix: g.owner.key(nil), From: table.NewKey().Uint(r.TimeUS() + 1)}))
	}
	for _, j := range r.OpenJobs() {
		consider(j.GetDeadlineUs(), j.GetDeadlineUs() != 0)
	}
	for t := range JoinTokens.All(r) {
		consider(t.GetExpiresUs(), !IsUsedUp(t) && !t.GetRevoked() && r.TimeUS() < t.GetExpiresUs())
	}
	if !ok {
		return 0, false
	}
	return us, true
}

// SaturatingAdd adds a duration to a log time without overflowing.
func SaturatingAdd(us, add uint64) uint64 { return us + min(add, math.MaxUint64-us) }

// TimeLeft returns the time from nowUS until untilUS, or 0 if that has passed.
func TimeLeft(untilUS, nowUS uint64) uint64 { return untilUS - min(untilUS, nowUS) }

// one returns 1 if b is true, and otherwise 0.
func one(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// singleton is the Key function of a table that has only one row. The key is empty.
func singleton[V any](k table.Key, _ *V) table.Key { return k }
