package state

import (
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Workers holds this cell's workers by id. Invariant: while a drain of a worker is running or paused, the field Job of
// the worker's row holds the id of that drain.
var Workers = table.Declare(&table.Table[wire.WorkerRow]{
	ID: 6, Name: "workers", Code: table.Message[wire.WorkerRow], Cached: true,
	Key: func(k table.Key, w *wire.WorkerRow) table.Key { return k.Tail(w.GetId()) },
})

// Owner names one incarnation of one worker.
type Owner struct {
	Worker      string
	Incarnation uint64 // 0 in an imported session that has had no owner in this cell
}

// OwnerOf converts an owner from its protobuf message. A nil message gives the zero Owner.
func OwnerOf(o *wire.Owner) Owner { return Owner{o.GetWorker(), o.GetIncarnation()} }

// Proto is the inverse of OwnerOf.
func (o Owner) Proto() *wire.Owner { return &wire.Owner{Worker: o.Worker, Incarnation: o.Incarnation} }

// key appends the owner to the key of an index of sessions. The incarnation alone identifies the worker, because a cell
// never uses an incarnation twice. Only for incarnation 0 is the worker's id appended too.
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

// IsValidOwner reports whether o is its worker's current incarnation and is not fenced. It differs from IsValid only in
// taking the protobuf message.
func (r *Reader) IsValidOwner(o *wire.Owner) bool { return r.IsValid(OwnerOf(o)) }

// CheckReadMarker returns the result that the command m would have if it were applied next: OK if its owner's
// incarnation is still valid, and otherwise STALE_INCARNATION. An owner uses this command to confirm that it may answer
// reads.
func (r *Reader) CheckReadMarker(m *wire.ReadMarker) *wire.Result {
	res := &wire.Result{Position: r.Position()}
	if !r.IsValidOwner(m.GetOwner()) {
		res.Code = wire.Code_STALE_INCARNATION
	}
	return res
}

// An application raises its state version when older builds cannot read the state that it writes. A session gets no
// owner with a lower version than its own (S13). If there is no other worker, it stays with its owner, or without one.

// anyStateVersion is the highest possible state version. As an upper limit, it excludes no session.
const anyStateVersion = math.MaxUint32

// CanRead reports whether the application on the worker o can read the session's state: the worker's state version is
// at least the session's. The caller has checked that o is valid.
func (r *Reader) CanRead(o Owner, s *Session) bool {
	return r.Worker(o.Worker).GetStateVersion() >= s.StateVersion
}

// NewestReadableVersion returns the highest state version (the version of the application's state format) among the
// workers that could take sessions. Those are the active workers or, if there is none, the drained workers that are not
// shutting down. If there is no such worker at all, it returns the highest possible version, because versions are then
// not the reason why a session has no owner.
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
