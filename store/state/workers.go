package state

import (
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Workers holds this cell's workers by id. Invariant: an open drain is its worker's Job.
var Workers = table.Declare(&table.Table[wire.WorkerRow]{
	ID: 6, Name: "workers", Code: table.Message[wire.WorkerRow], Cached: true,
	Key: func(k table.Key, w *wire.WorkerRow) table.Key { return k.Tail(w.GetId()) },
})

// Owner names one incarnation of one worker.
type Owner struct {
	Worker      string
	Incarnation uint64 // 0 in an imported session that has had no owner in this cell
}

// OwnerOf converts a message, which may be nil.
func OwnerOf(o *wire.Owner) Owner { return Owner{o.GetWorker(), o.GetIncarnation()} }

// Proto is the inverse of OwnerOf.
func (o Owner) Proto() *wire.Owner { return &wire.Owner{Worker: o.Worker, Incarnation: o.Incarnation} }

// key appends the owner of a session to an index key. An incarnation names its worker, because a cell never uses one twice.
func (o Owner) key(k table.Key) table.Key {
	k = k.Uint(o.Incarnation)
	if o.Incarnation == 0 {
		return k.Text(o.Worker)
	}
	return k
}

// Worker returns a worker's row, or nil.
func (r *Reader) Worker(id string) *wire.WorkerRow { return Workers.Get(r, table.Key(id)) }

// Workers returns all workers by id.
func (r *Reader) Workers() []*wire.WorkerRow { return slices.Collect(Workers.All(r)) }

// IsValid reports whether o may act: its incarnation is the worker's current incarnation and not fenced (S2). Validity
// is looked up rather than stored in each session, so that fencing a worker with a million sessions is one small command.
func (r *Reader) IsValid(o Owner) bool { return isCurrent(r.Worker(o.Worker), o) }

func isCurrent(w *wire.WorkerRow, o Owner) bool {
	return w != nil && w.GetIncarnation() == o.Incarnation && w.GetState() != wire.WorkerState_WORKER_STATE_FENCED
}

// IsValidOwner is IsValid for a message.
func (r *Reader) IsValidOwner(o *wire.Owner) bool { return r.IsValid(OwnerOf(o)) }

// CheckReadMarker returns the result that a ReadMarker would have if it were applied next.
func (r *Reader) CheckReadMarker(m *wire.ReadMarker) *wire.Result {
	res := &wire.Result{Position: r.Position()}
	if !r.IsValidOwner(m.GetOwner()) {
		res.Code = wire.Code_STALE_INCARNATION
	}
	return res
}

// An application raises its state version when older builds cannot read the state that it writes. A session gets no
// owner with a lower version than its own (S13). If there is no other worker, it stays with its owner, or without one.

// anyStateVersion is at or above all state versions.
const anyStateVersion = math.MaxUint32

// CanRead reports whether the application of a valid owner can read a session.
func (r *Reader) CanRead(o Owner, s *Session) bool {
	return r.Worker(o.Worker).GetStateVersion() >= s.StateVersion
}

// NewestReadableVersion returns the highest state version of the active workers or, if there is none, of the drained
// workers. Without such workers, versions are not the reason why a session has no owner, and it returns the highest
// possible version.
func (r *Reader) NewestReadableVersion() uint32 {
	active, drained := int64(-1), int64(-1)
	for w := range Workers.All(r) {
		switch {
		case w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE:
			active = max(active, int64(w.GetStateVersion()))
		case w.GetState() == wire.WorkerState_WORKER_STATE_DRAINING && !w.GetUntilRegister():
			drained = max(drained, int64(w.GetStateVersion()))
		}
	}
	switch {
	case active >= 0:
		return uint32(active)
	case drained >= 0:
		return uint32(drained)
	}
	return anyStateVersion
}
