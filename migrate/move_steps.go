package migrate

import (
	"bytes"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// This file has the steps of a successful move, in order.

func (h *Move) start(now time.Duration) {
	switch {
	case h.state == Idle:
		h.transition(now, Requested)
		h.deadline = now + checkTimeout
		h.emitAction(Action{Kind: ActCheck})
	case h.m == nil || h.inFlight != nil || h.cause != nil:
		// Duplicate InStart.
	case h.m.GetPhase() == wire.Phase_PHASE_BEGUN:
		h.abort(now, wire.Errorf(wire.Code_UNAVAILABLE, "its director was lost"))
	case h.state == Verifying:
		h.completeMove(now)
	}
}

func (h *Move) handleChecked(now time.Duration, in Input) {
	if h.state != Initiating {
		return
	}
	if in.Err != nil {
		h.finishRefused(now, wire.AsError(in.Err))
		return
	}
	h.plan = in.Plan
	h.transition(now, Checked)
	h.deadline = now + h.p.Timeout
	h.emitAction(Action{Kind: ActConfirm, Within: h.p.Timeout})
}

func (h *Move) handleConfirmed(now time.Duration, in Input) {
	if h.state != WaitingConfirmation || h.confirmRetryAt != 0 {
		return
	}
	if in.Err != nil {
		h.blame = in.Blame
		h.handleObjection(now, in)
		return
	}
	h.transition(now, Accepted)
	h.totalDeadline = now + h.p.Timeout
	h.deadline = now + h.p.Timeout*prepareNum/prepareDen
	r := &h.p.Request
	h.emitPropose(&wire.Command{Kind: &wire.Command_Begin{Begin: &wire.BeginMigration{
		Nonce:       h.p.Nonce,
		Session:     r.Session,
		SourceEpoch: h.plan.SourceEpoch,
		Source:      h.plan.Source,
		Target:      h.plan.Target,
		TokenHash:   HashToken(h.p.Token, h.p.ClusterID, r.Session, h.plan.SourceEpoch, h.plan.Source, h.plan.Target),
		DeadlineUs:  in.TimeUS + uint64(h.p.Timeout/time.Microsecond),
		Reason:      r.Reason,
		Priority:    r.Priority,
		By:          r.By,
		Job:         r.Job,
		Metadata:    r.Metadata,
		Sessions:    uint32(len(h.plan.Batch)),
	}}})
}

// handleObjection handles a confirmation that has failed, or in which a node or the application has rejected or
// postponed the move. If the move was postponed to a time before its deadline, it waits and then asks again. Otherwise
// it fails. A move of a drain or a rebalance never waits, because such a job runs a limited number of moves at once,
// and can move another session meanwhile.
func (h *Move) handleObjection(now time.Duration, in Input) {
	h.deferredFor = in.Defer
	if in.Defer > 0 && h.p.Request.Job == 0 && now+in.Defer < h.deadline {
		h.confirmRetryAt, h.deferral = now+in.Defer, wire.AsError(in.Err)
		return
	}
	h.finishRefused(now, wire.AsError(in.Err))
}

func (h *Move) retryConfirm(now time.Duration) {
	h.confirmRetryAt = 0
	h.emitAction(Action{Kind: ActConfirm, Within: h.deadline - now})
}

// handleResult handles the result of the pending command: BeginMigration if there is no
// migration yet, EndMigration in Completing, and otherwise AbortMigration.
func (h *Move) handleResult(now time.Duration, in Input) {
	if h.inFlight == nil || in.Command != h.inFlight {
		return
	}
	h.inFlight = nil
	if in.Err != nil {
		// Nothing was proposed. A failed Begin fails the move; End and Abort are
		// retried.
		if h.m == nil {
			h.finishRefused(now, wire.AsError(in.Err))
		} else {
			h.deadline = now + outcomeRetry
		}
		return
	}
	switch {
	case h.m == nil:
		h.handleBeginResult(now, in.Result)
	case h.state == Completing:
		// MIGRATION_ENDED and UNKNOWN_MIGRATION: another director was faster.
		h.transition(now, Ended)
		h.emitFinish()
	case h.state != Verifying:
		h.handleAbortResult(now, in.Result)
	}
}

func (h *Move) handleBeginResult(now time.Duration, res *wire.Result) {
	if res.GetCode() != wire.Code_OK {
		h.finishRefused(
			now,
			wire.Errorf(res.GetCode(), "the log refused to begin the move of session %q; nothing was changed", h.p.Request.Session),
		)
		return
	}
	h.m = res.GetMigration()
	switch {
	case h.m.GetPhase() != wire.Phase_PHASE_BEGUN:
		h.handleOutcome(now, h.m, wire.Code_OK)
	case h.cause != nil: // the deadline passed while Begin was pending
		h.proposeAbort(now)
	default:
		h.emitCall(now, Action{Kind: ActPrepare})
	}
}

func (h *Move) handleAbortResult(now time.Duration, res *wire.Result) {
	if m := res.GetMigration(); m.GetId() == h.m.GetId() && m.GetPhase() != wire.Phase_PHASE_BEGUN {
		h.handleOutcome(now, m, wire.Code_OK)
		return
	}
	switch res.GetCode() {
	case wire.Code_OK:
		h.finishAborted(now, wire.Code_OK)
	case wire.Code_UNKNOWN_MIGRATION:
		h.finishForgotten(now)
	default:
		// The result does not tell whether the migration pivoted or ended, so read the
		// applied state.
		h.deadline = now + outcomeRetry
		h.emitAction(Action{Kind: ActObserve})
	}
}

// handleResponse handles the response to the pending call. Responses to earlier calls
// are ignored.
func (h *Move) handleResponse(now time.Duration, in Input) {
	want := map[InputKind]ActionKind{
		InPrepared: ActPrepare, InInvited: ActInvite, InWarm: ActAwaitWarm, InSessionSent: ActSendSession,
	}[in.Kind]
	if !h.inCall || h.calling != want {
		return
	}
	h.inCall = false
	if in.Kind == InSessionSent {
		h.handleSourceReport(now, in)
		return
	}
	if h.cause != nil || h.state != Preparing {
		return // an abort is pending, and its result decides
	}
	if in.Err != nil {
		h.handleCallError(now, want, in.Err)
		return
	}
	switch in.Kind {
	case InPrepared:
		if h.p.Request.Disconnect {
			h.startTransfer(now)
			return
		}
		h.emitCall(now, Action{Kind: ActInvite})
	case InInvited:
		if len(in.Clients) == 0 {
			h.startTransfer(now)
			return
		}
		h.warm = in.Clients
		h.emitCall(now, Action{Kind: ActAwaitWarm, Clients: h.warm})
	case InWarm:
		// One client of a shared session must not delay the move (P9). A client that has not
		// reached the target attaches again after the move.
		if !containsAny(h.warm, in.Clients) {
			h.abort(now, wire.Errorf(wire.Code_CLIENT_CANNOT_REACH, "none of %d attached clients reached the target", len(h.warm)))
			return
		}
		h.warm = in.Clients
		h.startTransfer(now)
	}
}

func (h *Move) startTransfer(now time.Duration) {
	h.transition(now, Prepared)
	h.deadline = h.totalDeadline
	h.emitCall(now, Action{Kind: ActSendSession, Clients: h.warm})
}

// handleSourceReport handles the source's response to ActSendSession, which tells how long freeze and transfer took. A
// failure starts an abort. A success does not complete the move yet: only the log decides whether the session has
// moved.
func (h *Move) handleSourceReport(now time.Duration, in Input) {
	if in.Err == nil {
		h.pauseUS = in.Sent.GetPauseUs()
		h.conns = in.Sent.GetConnections()
		h.parts = Parts{
			FreezeUS:   in.Sent.GetFreezeUs(),
			TransferUS: in.Sent.GetTransferUs() - min(in.Sent.GetCommitUs(), in.Sent.GetTransferUs()),
			CommitUS:   in.Sent.GetCommitUs(),
		}
	}
	switch {
	case h.pivotSeen:
		h.recordSourceStates(now, in)
		h.handlePivot(now)
	case h.cause != nil:
		// An abort is pending, and its result decides.
	case in.Err != nil:
		h.handleCallError(now, ActSendSession, in.Err)
	case hasPivoted(in.Sent.GetMigration()):
		h.recordSourceStates(now, in)
		h.emitAction(Action{Kind: ActObserve})
	default:
		h.abort(now, wire.Errorf(wire.Code_RETRY, "the source did not transfer the session"))
	}
}

// recordSourceStates adds the states TransferringState and Pivoting to the move's history. Source and target go through
// those steps without the director, which therefore records them afterwards, with the times from the source's response.
func (h *Move) recordSourceStates(now time.Duration, in Input) {
	if in.Err != nil || h.state != CapturingState {
		return
	}
	entered := h.history[len(h.history)-1].At
	transfer := time.Duration(in.Sent.GetTransferUs()) * time.Microsecond
	h.transition(max(entered, now-max(transfer, 0)), Captured)
	h.transition(now, Transferred)
}

// handleObserved handles the migration's record in the applied state. A migration that
// is still in phase BEGUN changes nothing.
func (h *Move) handleObserved(now time.Duration, in Input) {
	switch {
	case h.m == nil || h.state == Verifying || h.state == Completing:
	case in.Migration == nil:
		h.finishForgotten(now)
	case in.Migration.GetId() != h.m.GetId() || in.Migration.GetPhase() == wire.Phase_PHASE_BEGUN:
	default:
		h.handleOutcome(now, in.Migration, in.Gone)
	}
}

// handleOutcome goes on with a move whose migration m the log records as pivoted, completed or aborted. If the session
// no longer exists, gone is the code that says why, and otherwise OK.
func (h *Move) handleOutcome(now time.Duration, m *wire.Migration, gone wire.Code) {
	h.m = m
	if !hasPivoted(m) {
		h.finishAborted(now, gone)
		return
	}
	h.epoch = m.GetTargetEpoch()
	h.cause = nil
	if h.inCall && h.calling == ActSendSession {
		// Wait briefly for the source's response, which reports the pause.
		if !h.pivotSeen {
			h.pivotSeen = true
			h.deadline = now + verifyTimeout
		}
		return
	}
	h.handlePivot(now)
}

func (h *Move) handlePivot(now time.Duration) {
	h.inCall = false // ignore a late response
	h.transition(now, Pivoted)
	h.completeMove(now)
}

func (h *Move) completeMove(now time.Duration) {
	h.transition(now, Verified)
	if h.m.GetPhase() == wire.Phase_PHASE_COMPLETED {
		h.transition(now, Ended)
		h.emitFinish()
		return
	}
	h.proposeEnd(now)
}

func (h *Move) proposeEnd(now time.Duration) {
	h.deadline = now + outcomeRetry
	h.emitPropose(&wire.Command{Kind: &wire.Command_End{End: &wire.EndMigration{
		Migration: h.m.GetId(), PauseUs: h.pauseUS,
	}}})
}

func hasPivoted(m *wire.Migration) bool {
	return m.GetPhase() == wire.Phase_PHASE_PIVOTED || m.GetPhase() == wire.Phase_PHASE_COMPLETED
}

// containsAny reports whether two lists of client ids have an id in common.
func containsAny(want, have [][]byte) bool {
	return slices.ContainsFunc(have, func(id []byte) bool {
		return slices.ContainsFunc(want, func(wanted []byte) bool { return bytes.Equal(wanted, id) })
	})
}
