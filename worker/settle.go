package worker

import (
	"cmp"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// settle handles the log's answer to a batch: one result for each command, or an error. Both are nil if nothing was
// proposed. settle applies the results to the activation, and gives each request its outcome, by the rules in work.go.
// A request without a final outcome stays queued and runs again. settle reports whether all requests took effect. s.mu
// is held.
func (b *batch) settle(res []*wire.Result, err error) (allTookEffect bool) {
	s := b.s
	if b.turnOf != "" {
		s.w.turns.end(b.turnOf)
	}
	for i, r := range b.reqs {
		r.running, r.proposed = false, r.proposed || i < len(b.cmds)
	}
	stopping := wire.CodeOf(err) == wire.Code_SHUTTING_DOWN || b.err == errNotServed && s.w.ctx.Err() != nil
	if stopping && s.act == b.act {
		s.deactivate(wire.Code_SHUTTING_DOWN, shutdownMessage)
	}
	allTookEffect = true
	for i, r := range b.reqs {
		var result *wire.Result
		if i < len(res) {
			result = res[i]
			if s.act == b.act && s.applyResult(b.cmds[i], result) && b.cmds[i].GetWrite() != nil {
				s.act.label = r.label
				s.sendSignals(r.signals)
			}
		}
		// The first case that matches decides. A request for which no case finishes it stays queued.
		switch {
		case result != nil && result.GetCode() == wire.Code_OK:
			delete(s.retries, r.lane)
			if r.wasted > 0 {
				s.pauseFor(failedWorkLane{}, restFactor*r.wasted)
				s.pauseFor(newWorkLane{}, workRetry)
			}
			s.tellStreamsOfCommit(b.cmds[i].GetWrite(), result)
			r.work.finish(b, r, result, nil)
			if s.act == b.act && !s.stale && len(b.cmds[i].GetWrite().GetRecipients()) > 0 {
				s.sendAllPushes() // before later Writes drop them from the outbox, which would be a gap for all clients
			}
			continue
		case s.act != b.act:
			if r.policy.hasCaller {
				b.fail(r, cmp.Or(err, errNotServed))
			}
		case err != nil:
			b.handleTemporaryFailure(r, err)
		case !allTookEffect || s.stale: // its handler did not see the committed state, so it runs again
		case result != nil:
			s.tellStreamsOfRefusal(b.cmds[i].GetWrite(), result.GetCode())
			b.noteOverQuota(r, result.GetCode())
			b.handleRefusal(r, result)
		case b.err != nil:
			b.handleRunError(r, b.err)
		}
		allTookEffect = false
	}
	if b.attempt != nil { // the attempt has not begun
		b.attempt.release()
	}
	if s.act == b.act && !s.stale {
		s.sendAllPushes()
		s.sendStreamOutput() // after sendAllPushes, which disconnects expelled clients
		s.watchRecentItems()
		for q := range b.queues {
			s.requestAckOfLargeReplies(q)
			s.startReadyQueries(q)
		}
	}
	return allTookEffect
}

// endsOwnership reports whether the log refused a command because its epoch is over.
func endsOwnership(code wire.Code) bool {
	return code.IsGone() || code == wire.Code_STALE_EPOCH || code == wire.Code_STALE_INCARNATION || code == wire.Code_OTHER_CELL
}

// handleTemporaryFailure handles an error that is not the request's fault, such as an overloaded log. A waiting caller
// gets the error and retries. Other work pauses, and then runs again.
func (b *batch) handleTemporaryFailure(r *request, err error) {
	switch {
	case r.policy.hasCaller:
		b.fail(r, err)
	case r.policy.comesFirst:
		b.s.pauseFor(wholeSessionLane{}, overloadRetry)
	default:
		b.s.pauseFor(r.lane, workRetry)
	}
}

// fail gives a request an error as its outcome. Work without a caller, such as an alarm, is still in the session's
// state and will be offered again, so fail also starts a backoff for it.
func (b *batch) fail(r *request, err error) {
	if !r.policy.hasCaller {
		b.s.retryOf(r.lane).refusal = nil
		b.s.backOff(r, workRetryMax)
	} else if r.isUse() && !wire.CodeOf(err).IsGone() {
		b.s.w.renewals.noteUseOf(b.s.id) // trouble must not let a session in use expire (P12)
	}
	r.work.finish(b, r, nil, err)
}

// handleRunError handles a request that produced an error instead of a Write. If the handler could not be run at all,
// the request's policy decides between a retry and a failure. Any other error fails the request.
func (b *batch) handleRunError(r *request, err error) {
	notRun, ok := err.(handler.NotRunError)
	switch {
	case !ok:
		b.fail(r, err)
	case err == handler.ErrNeedsUpgrade:
		b.s.upgrade.request(b.s)
	case err == errTaskQueued: // the queue wakes the actor
	case err == errTooManyRetries:
		b.s.retryOf(r.lane).refusal = nil
		r.work.finish(b, r, nil, err)
	case r.policy == &workPolicy && wire.CodeOf(notRun.Err) == wire.Code_NO_APP:
		b.s.awaitApp(r, notRun.Err)
	case err == handler.ErrAwaitsJoin:
		b.s.postponeUntilJoined(r)
	case r.policy.reportsNotRun, r.policy.hasCaller && wire.CodeOf(notRun.Err) == wire.Code_NO_APP: // the caller should learn why it waits
		b.fail(r, notRun.Err)
	default:
		b.s.backOff(r, workRetry)
	}
}

// handleRefusal handles a request whose Write the log has refused, although its handler saw the current state. By the
// code and the request's policy, the request runs again later, has the refusal committed as its reply, or fails.
func (b *batch) handleRefusal(r *request, res *wire.Result) {
	s, code := b.s, res.GetCode()
	refusal := wire.Errorf(code, "%s", handler.RefusalMessage(code))
	switch {
	case code == wire.Code_RETRY && r.dueUS > res.GetTimeUs() && res.GetTimeUs() != 0: // this node's estimate of log time is ahead
		s.pauseFor(r.lane, time.Duration(r.dueUS-res.GetTimeUs())*time.Microsecond)
	case code == wire.Code_RETRY, code == wire.Code_SEQ_MISMATCH, code == wire.Code_REPLY_CACHE_FULL:
		b.handleTemporaryFailure(r, refusal)
	case s.makesSpaceFor(r, code): // it runs again after the other sources of work have had their turn
	case s.waitsForSpace(r, code):
		s.backOff(r, workRetryMax)
	case r.policy.recordsRefusal && r.refusal == nil:
		s.retryOf(r.lane).refusal = r.failWith(refusal).Reply
	default:
		b.fail(r, refusal)
	}
}
