package worker

import (
	"bytes"
	"cmp"
	"errors"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Calls of clients and nodes, alarms, messages and hooks share one path: invokeHandler runs the handler and
// builds the Write, and applyResult applies the log's result to the activation.

// errorBytesMax bounds the text of a handler's error, which is committed and cached like a reply.
const errorBytesMax = 4 << 10

// invokeHandler runs a request's handler on top of the changes in over. It returns the
// Write, to which the caller adds the request's origin. It returns nil if the request has no outcome:
// either r.notRun is set, or this node has stopped serving the session and the next owner runs it.
func (b *batch) invokeHandler(r *request, over *overlay, client, identity string) *wire.Write {
	r.notRun = nil
	tx := &Tx{w: b.s.w, batch: b, internal: r.internal, over: over, caller: &r.caller, fence: Fence{
		Session: b.s.id, Epoch: b.act.epoch, Client: client, Seq: cmp.Or(r.cause, r.seq), Identity: identity,
	}}
	r.external.adjustFence(&tx.fence, b.act)
	span := b.s.w.startSpan(spanKinds[r.origin], r, &tx.fence)
	span.startHandler(r)
	reply := r.outcome
	if reply == nil && b.refusal != nil && !r.bypassesApplication() {
		reply = &wire.Reply{Seq: r.seq, Code: b.refusal.Code, Message: b.refusal.Message}
	}
	if reply == nil && over.closing {
		reply = &wire.Reply{Seq: r.seq, Code: wire.Code_SESSION_CLOSED, Message: "an earlier call has closed the session"}
	}
	if reply == nil {
		reply = tx.runGuardedHandler(r)
	}
	if span.endHandler(b, reply); reply == nil {
		return nil
	}
	r.report = tx.report
	w := &wire.Write{
		Session: b.s.id, Epoch: b.act.epoch, Owner: b.act.owner, Changes: tx.changes(), Pushes: tx.pushes, Timers: tx.alarms, Reply: reply,
		Sends: tx.sends, Close: tx.closes,
	}
	b.recordLabel(tx, w)
	return w
}

// addWrite appends a complete Write to the commands. The log accepts it only on top of the state that its handler saw.
func (b *batch) addWrite(w *wire.Write) {
	if w.Follows = len(b.cmds) > 0; !w.Follows {
		w.Seen = b.act.change
	}
	w.Digest = wire.Digest(w)
	b.bytes += effectBytes(w.GetChanges(), w.GetPushes(), w.GetTimers(), w.GetSends()) + len(w.GetReply().GetPayload())
	b.cmds = append(b.cmds, &wire.Command{Kind: &wire.Command_Write{Write: w}})
}

// The log takes proposals of up to 4 MiB. A batch ends once it has batchBytesMax, so that one more
// handler's effects always fit.
const (
	batchBytesMax  = 512 << 10
	effectBytesMax = 3 << 20
)

// isFull reports whether the batch's remaining requests must wait for the next batch.
func (b *batch) isFull() bool { return b.bytes >= batchBytesMax }

// effectBytes returns an upper bound for the encoded size of a handler's effects.
func effectBytes(changes []*wire.Change, pushes [][]byte, alarms []*wire.TimerChange, sends []*wire.Message) int {
	n := wire.EntryOverheadBytes * (len(changes) + len(pushes) + len(alarms) + len(sends))
	for _, c := range changes {
		n += len(c.GetKey()) + len(c.GetValue())
	}
	for _, p := range pushes {
		n += len(p)
	}
	for _, a := range alarms {
		n += proto.Size(a)
	}
	for _, m := range sends {
		n += len(m.GetTo()) + len(m.GetMethod()) + len(m.GetPayload())
	}
	return n
}

// runHandler runs a request's handler and returns the reply to commit. A handler that
// fails, or whose caller gives up first, leaves no changes. It returns nil if this node
// stopped serving the session before the handler began, or before it failed.
func (tx *Tx) runHandler(r *request) *wire.Reply {
	payload, err := tx.runUnlessAbandoned(r)
	if err == errNotServed {
		return nil
	}
	if err == nil && len(payload) > wire.SharedReplyBytesMax {
		err = wire.Errorf(wire.Code_REPLY_TOO_LARGE, "the reply has %d bytes, at most %d fit the reply cache: read it with a query instead", len(payload), wire.SharedReplyBytesMax)
	}
	if err == nil && tx.over.ownBytes()+effectBytes(nil, tx.pushes, tx.alarms, tx.sends) > effectBytesMax {
		err = wire.Errorf(wire.Code_VALUE_TOO_LARGE, "a handler's changes, pushes, alarms and messages have at most %d bytes together", effectBytesMax)
	}
	reply := &wire.Reply{Seq: r.seq}
	if err != nil {
		tx.discardWrites()
		reply.Code, reply.Message = classifyError(err)
		r.permanent = errors.As(err, new(PermanentError))
		return reply
	}
	tx.keepWrites()
	reply.Payload = bytes.Clone(payload) // copied, because the handler may reuse its buffer
	return reply
}

// runUnlessAbandoned runs the handler unless its caller has given up. It returns
// errNotServed for an attempt that has no outcome.
func (tx *Tx) runUnlessAbandoned(r *request) ([]byte, error) {
	clock := tx.w.cfg.Clock
	now := clock.Now()
	if why := r.caller.err(now); why != nil {
		return nil, why
	}
	if tx.w.ctx.Err() != nil {
		return nil, errNotServed
	}
	tx.beginRun(r, now)
	limit := tx.w.startTimeLimit(&tx.fence, r, false)
	// Pass a copy of the payload: the handler may modify it, and may run again.
	payload, err := tx.w.app.invokeHandler(tx, r, bytes.Clone(r.payload))
	limit.stop()
	tx.markEnded()
	now = clock.Now()
	why := r.caller.markHandlerReturned(now)
	tx.run.end(now, payload, err, why)
	switch {
	case why != nil && why != errNotServed:
		return nil, why
	case err != nil && (why != nil || tx.w.ctx.Err() != nil):
		return nil, errNotServed
	}
	if notRun, ok := err.(NotRunError); ok {
		r.notRun = notRun.Err
		return nil, errNotServed
	}
	return payload, err
}

// PermanentError wraps an error of an alarm or a task that must not be retried.
type PermanentError struct{ Err error }

func (e PermanentError) Error() string { return e.Err.Error() }
func (e PermanentError) Unwrap() error { return e.Err }

// ErrorReply returns the reply that records a handler's error.
func ErrorReply(err error) *wire.Reply {
	code, text := classifyError(err)
	return &wire.Reply{Code: code, Message: text}
}

// replyError is the inverse of ErrorReply. It returns nil for a reply without an error.
func replyError(r *wire.Reply) error {
	if r.GetCode() == wire.Code_OK {
		return nil
	}
	return &wire.Error{Code: r.GetCode(), Message: r.GetMessage()}
}

// classifyError returns the code and text of a handler's error. An untyped error is HANDLER_ERROR.
func classifyError(err error) (wire.Code, string) {
	code, text := wire.Code_HANDLER_ERROR, err.Error()
	var typed *wire.Error
	if errors.As(err, &typed) && typed.Code != wire.Code_OK {
		code, text = typed.Code, typed.Message
		if app := typed.App(); app != "" { // keep the text of the wrapping errors
			text = wire.AppError(app, strings.TrimPrefix(strings.TrimPrefix(err.Error(), app), ": ")).Message
		}
	}
	return code, truncateText(text)
}

// truncateText shortens an application's text and makes it valid UTF-8, as the log's
// format requires.
func truncateText(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), errorBytesMax)], "")
}

// applyResult applies the log's result of a command to the activation, or marks the
// activation as stale if the row has changed in another way. It reports whether this
// worker still serves the session. s.mu is held.
func (b *batch) applyResult(cmd *wire.Command, res *wire.Result) bool {
	s := b.s
	switch code := res.GetCode(); {
	case s.act != b.act:
		return false
	case endsOwnership(code):
		s.deactivateAfterRefusal(code)
		return false
	case code == wire.Code_SEQ_MISMATCH && cmd.GetWrite().GetSeen() != 0 && res.GetBefore() != s.act.change:
		s.stale = true
	case code == wire.Code_OK:
		follows := !s.stale && !res.GetDuplicate() && res.GetBefore() == s.act.change && res.GetDigest() == cmd.GetWrite().GetDigest()
		if follows {
			s.act.applyCommand(cmd, res)
			b.applyLabel(cmd.GetWrite())
		} else {
			s.stale = true
		}
	}
	return true
}

// endsOwnership reports whether the log refused a command because its epoch is over.
func endsOwnership(code wire.Code) bool {
	switch code {
	case wire.Code_STALE_EPOCH, wire.Code_STALE_INCARNATION, wire.Code_UNKNOWN_SESSION, wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED,
		wire.Code_OTHER_CELL:
		return true
	}
	return false
}
