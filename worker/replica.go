package worker

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Results come from the leader, so the local replica may be behind an activation, or ahead of it. The owner reads from the
// replica what results do not carry: the rows of a large session, items, earlier pushes, and idempotency records.
//
// An activation from a partial row begins only when the replica has reached that row, and keeps its own changes until the
// replica has them. So it never waits for a replica that is behind. A replica that is ahead has applied a command whose
// result is on its way, and readers wait for that result. If no result is on its way, the activation is stale.

// catchUpTime is how long the worker waits for the local replica where it has a fallback, such as a retry or a reported
// gap.
const catchUpTime = time.Second

// appliedIndex returns the last log index that the local replica has applied.
func (w *Worker) appliedIndex() (index uint64) {
	w.cfg.View(func(st *state.Reader) { index = st.Index() })
	return index
}

// readSummary returns a session as the local replica has it, or the zero value.
func (w *Worker) readSummary(id string) (sum state.Summary) {
	w.cfg.View(func(st *state.Reader) { sum, _ = st.Session(id) })
	return sum
}

// awaitReplica returns when the local replica has applied a log index, or ctx has ended.
func (w *Worker) awaitReplica(ctx context.Context, index uint64) error {
	if w.appliedIndex() >= index {
		return nil
	}
	if w.cfg.CatchUp != nil { // a follower otherwise learns of a commit only with the next entry, or after a timeout
		w.spawn(func() { _ = w.router.CatchUp(ctx) })
	}
	return w.cfg.WaitApplied(ctx, index)
}

// awaitApplied reports whether the local replica has applied a log index within catchUpTime.
func (w *Worker) awaitApplied(index uint64) bool {
	return w.awaitBriefly(func(ctx context.Context) error { return w.awaitReplica(ctx, index) })
}

// awaitBriefly calls a blocking function with a context that ends after catchUpTime, and reports whether the function
// succeeded.
func (w *Worker) awaitBriefly(wait func(context.Context) error) bool {
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	defer w.cfg.Clock.AfterFunc(catchUpTime, cancel).Stop()
	return wait(ctx) == nil
}

// viewReplica returns a view of the local replica, which the caller closes. Reading it holds no lock.
func (w *Worker) viewReplica() (view state.View) {
	w.cfg.View(func(st *state.Reader) { view = st.View() })
	return view
}

// baseIndex returns the log index that the local replica must have applied to supply the parts of a large session that
// a result leaves out. A command that returns the session changes only its header. So the index of the session's
// previous change is enough, and the replica has usually applied that already.
func baseIndex(res *wire.Result) uint64 {
	return cmp.Or(res.GetBefore(), res.GetRow().GetChange()) >> state.PositionBits
}

// needsReplica reports whether an activation cannot be built from a result alone. That is so if the result has only the
// header of a large session, and there is no up-to-date activation that has the rest. s.mu is held.
func (s *session) needsReplica(res *wire.Result) bool {
	return res.GetRow().GetPartial() && !s.isFollowedBy(res)
}

// completeRow takes a result that has only the header of a large session, and returns a copy with the session's
// replies, timers and members. It reads those from the local replica, and waits for the replica if necessary. If the
// session has ended or has another owner by then, the copy is a refusal. It fails only if the worker stops.
func (w *Worker) completeRow(res *wire.Result) (*wire.Result, error) {
	if w.awaitReplica(w.ctx, baseIndex(res)) != nil {
		return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, shutdownMessage)
	}
	res = proto.CloneOf(res)
	replica := w.viewReplica()
	defer replica.Close()
	switch view := replica.Session(res.Row.GetId()); {
	case view == nil || view.Epoch > res.Row.GetEpoch():
		w.cfg.View(func(st *state.Reader) {
			res.Code = cmp.Or(st.Location(res.Row.GetId()).GetGone(), wire.Code_STALE_EPOCH)
		})
		res.Row = nil
	case view.Change > res.Row.GetChange():
		res.Row = view.Describe()
		fallthrough
	default:
		view.AddWork(res.Row)
	}
	return res, nil
}
