package worker

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// A handler can crash its process: by a panic in a goroutine that it started,
// or by running out of memory. Its call is retried at the next owner and would
// crash that too, and so on. So after two owners of a session have crashed soon
// after each other, the next owner records each retried handler in the log
// before it runs it. If that owner crashes as well, its successor finds the
// record and fails the call.
//
// Only retried requests of such a session cost this extra entry.

// lostTogether is the longest time between two crashes that may have the same
// cause.
const lostTogether = 30 * time.Second

// lastTwoOwnersCrashed reports whether the processes of the session's last two owners
// ended soon after each other. Owners that were only partitioned do not count,
// because they are no evidence of a crashing handler.
func lastTwoOwnersCrashed(history []*wire.OwnerChange) bool {
	if len(history) < 2 {
		return false
	}
	before, last := history[len(history)-2], history[len(history)-1]
	return before.GetProcessEnded() && last.GetProcessEnded() && last.GetWallUs()-before.GetWallUs() < lostTogether.Microseconds()
}

// handlerRunningAtCrash returns the handler that the previous owner had recorded when it was
// lost, or 0.
func handlerRunningAtCrash(row *wire.SessionRow) uint64 {
	if row.GetRunLost() == 0 {
		return 0
	}
	return row.GetRun()
}

// recordOrRefuseRerun records a retried request in the log if the session's
// last two owners crashed. It returns an error reply if the request's handler
// must not run again, and otherwise nil.
func (b *batch) recordOrRefuseRerun(tx *Tx, r *request) *wire.Reply {
	if r.again && b.act.lostTwice && !b.s.w.app.runsRemotely(r) {
		if err := b.s.w.recordOrRefuseRerun(tx.Context(), b.act, r.method, tx.fence); err != nil {
			return &wire.Reply{Seq: r.seq, Code: err.Code, Message: err.Message}
		}
	}
	return nil
}

// recordOrRefuseRerun records in the log that a handler is about to run again. It returns
// an error if the previous owner was lost after recording the same handler.
// Records that this owner has made for other calls do not affect that.
func (w *Worker) recordOrRefuseRerun(ctx context.Context, act *activation, method string, f Fence) *wire.Error {
	run := xxhash.Sum64(binary.BigEndian.AppendUint64([]byte(f.Client), f.Seq))&^resumeRun | 1
	if run != act.lostRun&^resumeRun {
		w.proposeNoteRun(ctx, f.Session, act.epoch, act.owner, run|act.lostRun&resumeRun)
		return nil
	}
	w.cfg.Logger.Error("a handler does not run again: node after node was lost while it ran", "session", f.Session, "method", method)
	return wire.Errorf(wire.Code_HANDLER_PANIC, "node after node was lost while the handler of %q ran: it does not run again", method)
}

// resumeRun is the bit that records a run of Application.Resume. An owner that
// skips the hook keeps the bit in its records: otherwise the hook and a handler
// could crash nodes alternately.
const resumeRun = 2

// recordOrRefuseResume reports whether Application.Resume may run for a session
// whose live state was lost. If the last two owners crashed, it first records
// the run in the log. It reports false if the previous owner crashed after
// making that record.
func (w *Worker) recordOrRefuseResume(row *wire.SessionRow) bool {
	switch {
	case !lastTwoOwnersCrashed(row.GetHistory()):
	case handlerRunningAtCrash(row)&resumeRun == 0:
		w.proposeNoteRun(w.ctx, row.GetId(), row.GetEpoch(), row.GetOwner(), resumeRun)
	default:
		w.cfg.Logger.Error("OnResume does not run: node after node was lost while it ran", "session", row.GetId())
		return false
	}
	return true
}

// proposeNoteRun records in the log which handler is about to run, and waits
// for the result. Errors are ignored: the handler then runs without a record.
func (w *Worker) proposeNoteRun(ctx context.Context, session string, epoch uint64, owner *wire.Owner, run uint64) {
	_, _ = w.proposeAndWait(ctx, &wire.Command{Kind: &wire.Command_NoteRun{NoteRun: &wire.NoteRun{
		Session: session, Epoch: epoch, Owner: owner, Run: run,
	}}})
}
