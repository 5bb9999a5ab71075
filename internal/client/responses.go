package client

import (
	"context"
	"errors"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// handleResponse handles a response from any of the session's streams; the
// first response for a seq counts. A response from an earlier epoch is ignored,
// because its sender may have been paused. A committed reply is sent again in
// the new epoch.
func (c *core) handleResponse(now time.Duration, resp *wire.Response) {
	if resp.GetEpoch() < c.epoch {
		return
	}
	c.epoch = resp.GetEpoch()
	c.noteActivity(now)
	c.quiet = 0
	c.endSilence()
	p := c.bySeq[resp.GetSeq()]
	if p == nil || !c.inTime(now, p, resp) {
		return
	}
	switch {
	case resp.GetSettled() || resp.GetCode() == wire.Code_OK:
		c.resolve(p)
		c.retryMismatched(p)
		if resp.GetCode() != wire.Code_OK {
			c.release(p, Reply{}, outcomeOf(resp))
			break
		}
		c.release(p, Reply{
			Payload: resp.GetPayload(), Epoch: resp.GetEpoch(), Seq: p.seq, Change: resp.GetChange(),
			Node: c.ownerName(), Attempts: int(p.attempt), Leased: resp.GetLeaseLeftUs() > 0, At: now,
		}, nil)
	case resp.GetCode().EndsSession() && !(resp.GetCode() == wire.Code_DISPLACED && c.lookup.on):
		c.end(c.endErr(errorOf(resp)))
		return
	default:
		c.handleRefusal(now, p, errorOf(resp))
	}
	c.admitCalls(now)
}

func errorOf(resp *wire.Response) *wire.Error {
	return &wire.Error{Code: resp.GetCode(), Message: resp.GetMessage()}
}

// outcomeOf returns the error of a settled refusal. A deadline that passed at the owner
// first looks to the caller like one that passed here.
func outcomeOf(resp *wire.Response) error {
	if resp.GetCode() == wire.Code_DEADLINE_EXCEEDED {
		return &wire.CausedError{Err: errorOf(resp), Cause: context.DeadlineExceeded}
	}
	return errorOf(resp)
}

// inTime reports whether an answer may be used. An answer under the owner's
// lease may not be used once that lease may have run out: since then the owner
// may have been fenced and another node may have written. Such a query is sent
// again, to be confirmed. The lease still holds if less time has passed since
// this attempt was sent than the lease had left, on the clock that continues
// while this machine sleeps. Different clock rates are allowed for in the
// length of the lease (internal/lease/DESIGN.md).
func (c *core) inTime(now time.Duration, p *call, resp *wire.Response) bool {
	left := time.Duration(resp.GetLeaseLeftUs()) * time.Microsecond
	if left == 0 || !p.readOnly {
		return true
	}
	if resp.GetAttempt() != p.attempt {
		return false // for an earlier attempt: the latest attempt gets a response too
	}
	if c.readBoot(now)-p.bootAt < left {
		return true
	}
	c.late++
	p.confirmed = true
	c.markUnsent(p)
	c.flush(now)
	return false
}

// handleRefusal handles a response that left the request's seq unused.
func (c *core) handleRefusal(now time.Duration, p *call, err *wire.Error) {
	p.refusals++
	p.lastErr = err
	switch err.Code {
	case wire.Code_SEQ_MISMATCH:
		// An earlier write is in flight, or was itself refused.
		if p.mismatches++; p.mismatches > mismatchesMax && c.order[0] == p {
			c.end(wire.Errorf(wire.Code_SEQ_MISMATCH, "the session's record of this client's writes is not what this client wrote: %s; resume the session", err.Message))
			return
		}
	case wire.Code_REPLY_GONE:
		// The owner is past this seq, so no other outcome will come.
		c.resolve(p)
		c.release(p, Reply{}, err)
		return
	case wire.Code_BUDGET_EXCEEDED, wire.Code_OUTBOX_FULL, wire.Code_TOO_MANY:
		// These may be temporary, but a caller that can free space should get the
		// error.
		if p.refusals >= refusalsMax && !p.cancel {
			c.abandon(now, p, err)
			return
		}
	case wire.Code_NOT_OWNER, wire.Code_MOVED, wire.Code_STALE_EPOCH, wire.Code_STALE_INCARNATION,
		wire.Code_NOT_ATTACHED, wire.Code_DISPLACED, wire.Code_SHUTTING_DOWN, wire.Code_UNAVAILABLE, wire.Code_NO_OWNER:
		c.reroute(now)
	default:
		if !err.Code.Retryable() && !p.cancel {
			c.abandon(now, p, err)
			return
		}
	}
	if p.retryAt == 0 && !p.readOnly {
		c.backingOff++
	}
	p.retryAt = now + c.backoff(p.refusals, retryMin, retryMax)
	c.due = minDue(c.due, p.retryAt)
}

// abandon fails p with why. A query, or a write that was never sent, is
// forgotten. Any other write must be settled, or later writes could never run:
// a cancel is sent in its place until the server has committed either the write
// or the cancel.
func (c *core) abandon(now time.Duration, p *call, why error) {
	if c.ended != nil || p.settled || p.cancel {
		return
	}
	c.release(p, Reply{}, why)
	switch {
	case p.seq == 0:
		drop(&c.waitWrite, p)
		drop(&c.waitRead, p)
		return
	case p.readOnly:
		// The owner stops the handler by itself when the deadline passes.
		if r := c.requestRoute(); r != nil && p.route == r.id && p.deadline > now && errors.Is(why, context.Canceled) {
			c.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{
				PushAck: &wire.PushAck{Seq: c.delivered, Query: p.seq}}}})
		}
		c.resolve(p)
	case p.attempt == 0:
		c.unlink(p)
	default:
		p.cancel = true
		p.payload = nil
		p.deadline = 0
		c.markUnsent(p)
	}
	c.admitCalls(now)
}
