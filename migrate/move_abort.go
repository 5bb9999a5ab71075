package migrate

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// This file has the abort path and the timeouts of a move.

// handleCallError aborts the move because a request to the source or the target has failed or timed out. The parameter
// call says which request it was.
func (h *Move) handleCallError(now time.Duration, call ActionKind, err error) {
	e := wire.AsError(err)
	worker, action := h.plan.Target.GetWorker(), "prepare for the session"
	switch call {
	case ActInvite:
		worker, action = h.plan.Source.GetWorker(), "invite its clients"
	case ActAwaitWarm:
		action = "see the client arrive"
		if e.Code == wire.Code_DEADLINE_EXCEEDED {
			e = wire.Errorf(wire.Code_CLIENT_CANNOT_REACH, "%s", e.Message)
		}
	case ActSendSession:
		worker, action = h.plan.Source.GetWorker(), "transfer the session"
	}
	if e.Code == wire.Code_UNAVAILABLE || e.Code == wire.Code_DEADLINE_EXCEEDED {
		h.blame = worker
	}
	h.abort(now, wire.Errorf(e.Code, "worker %s did not %s: %s", worker, action, e.Message))
}

// handleCancel ends a move that still waits for its confirmation, its target or its clients.
func (h *Move) handleCancel(now time.Duration, cause *wire.Error) {
	switch h.state {
	case WaitingConfirmation:
		h.finishRefused(now, cause)
	case Preparing:
		h.abort(now, cause)
	}
}

// abort begins to abort the move. It records cause, unless an earlier cause is on record, and proposes AbortMigration.
// If BeginMigration has no result yet, handleBeginResult proposes the abort later.
func (h *Move) abort(now time.Duration, cause *wire.Error) {
	if h.cause == nil {
		h.cause = cause
	}
	if h.m != nil {
		h.proposeAbort(now)
	}
}

func (h *Move) proposeAbort(now time.Duration) {
	h.deadline = now + outcomeRetry
	if h.inFlight != nil {
		return
	}
	h.emitPropose(&wire.Command{Kind: &wire.Command_Abort{Abort: &wire.AbortMigration{
		Migration: h.m.GetId(), Reason: wire.Clip(h.cause.Error(), WhyBytesMax),
	}}})
}

// finishAborted ends the move in state Aborted, after the log has recorded the abort. The abort may come from a
// director or the source, or from the session's close, expiry or reassignment. If the session no longer exists, gone is
// the code that says why, and otherwise OK.
func (h *Move) finishAborted(now time.Duration, gone wire.Code) {
	e := h.cause
	switch {
	case gone != wire.Code_OK:
		e = wire.Errorf(gone, "session %q ended during its move", h.p.Request.Session)
	case e == nil:
		e = wire.Errorf(wire.Code_MIGRATION_ENDED, "the move was aborted: %s", h.m.GetWhy())
	default:
		e = wire.Errorf(e.Code, "%s; the move was aborted", e.Message)
	}
	h.err = e
	h.transition(now, RolledBack)
	h.emitFinish()
}

// finishForgotten ends the move in state Failed, because the log has dropped the migration's record before this
// director learned the outcome.
func (h *Move) finishForgotten(now time.Duration) {
	h.err = wire.Errorf(wire.Code_UNKNOWN_MIGRATION,
		"the log no longer has a record of migration %d; the session's history shows how it ended", h.m.GetId())
	h.transition(now, Forgotten)
	h.emitFinish()
}

// finishRefused ends a move as Failed before BeginMigration is committed.
func (h *Move) finishRefused(now time.Duration, err *wire.Error) {
	h.err = err
	if h.cause != nil {
		h.err = h.cause
	}
	h.transition(now, Refused)
	h.emitFinish()
}

// handleTimeout acts when the deadline of the current state has passed. Before BeginMigration it fails the move,
// between BeginMigration and the pivot it aborts the move, and after the pivot it proposes EndMigration, again if
// necessary.
func (h *Move) handleTimeout(now time.Duration) {
	switch h.state {
	case Idle, Initiating, WaitingConfirmation:
		h.timeoutBeforeBegin(now)
	case Verifying:
		h.completeMove(now)
	case Completing:
		h.deadline = now + outcomeRetry
		if h.inFlight == nil {
			h.proposeEnd(now)
		}
	case Preparing, CapturingState, TransferringState, Pivoting:
		h.timeoutAfterBegin(now)
	}
}

func (h *Move) timeoutBeforeBegin(now time.Duration) {
	at := h.state
	if at == Idle {
		h.transition(now, Requested)
	}
	h.finishRefused(now, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the move timed out in state %v; retry", at))
}

func (h *Move) timeoutAfterBegin(now time.Duration) {
	switch {
	case h.pivotSeen:
		h.handlePivot(now) // finish without the source's report of the pause
	case h.cause != nil:
		h.deadline = now + outcomeRetry
		if h.m != nil {
			h.proposeAbort(now)
		}
	case h.inCall:
		h.handleCallError(now, h.calling, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "no response before the deadline"))
	default:
		h.deadline = now + outcomeRetry
		h.abort(now, wire.Errorf(wire.Code_DEADLINE_PASSED, "the move timed out in state %v", h.state))
	}
}
