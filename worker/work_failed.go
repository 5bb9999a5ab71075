package worker

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// Work without a caller is never dropped because its handler fails. It goes to the application's hook. Without a
// hook, or if the hook fails too, it is kept in an alarm as a wire.FailedWork. So it is bounded, moves and is backed up
// like any alarm, and keeps its session from expiring.
//
//	work                         is kept in
//	an alarm or a task's result  its own alarm, which is then not due
//	a recurring alarm            its own alarm, which continues. Further failures are only counted
//	a returned message           a timer of its own kind
//	an unreadable message        the same, at its receiver
//	a held task                  its own timer, which continues; see wire.Timer.IsHeld
//
// An operator retries or discards failed work with a node's call of wire.ResolveMethod.

const (
	// keptUS is the delay, in microseconds, of a timer that only stores an unhandled failure for an operator. It is the
	// longest possible delay, so the timer in effect never fires.
	keptUS = uint64(wire.AlarmDelayMax / time.Microsecond)
	// KeptMessagesMax and keptMessageBytesMax bound the undeliverable messages that a session stores for an operator,
	// so that space remains for the application's own alarms and keys. The last message may exceed the limit on bytes.
	KeptMessagesMax     = 64
	keptMessageBytesMax = wire.StateBytesMax / 8
)

func isMissingHook(reply *wire.Reply) bool {
	return proto.Equal(reply, handler.ErrorReply(handler.ErrNoFailureHook))
}

// hasFailureHook reports whether there may be a hook to call when the given timer's handler has failed for good. For
// the timer of an app it is always true, because only the app knows.
func (w *Worker) hasFailureHook(id *wire.TimerID) bool {
	return id.BelongsToApp() || w.app.Hooks().AlarmFailure
}

// Kept is a failed alarm, task result or message that no hook has handled, with the id of the timer in which the
// session stores it until an operator retries or discards it.
type Kept struct {
	Timer *wire.TimerID
	*wire.FailedWork
}

// ListKept returns the unhandled failures that a session stores for an operator, oldest first.
func ListKept(row *wire.SessionRow) (list []Kept) {
	for _, a := range row.GetTimers() {
		if a.KeepsFailure() {
			list = append(list, Kept{a.GetId(), a.GetState().GetKept()})
		}
	}
	slices.SortStableFunc(list, func(a, b Kept) int { return cmp.Compare(a.GetWallUs(), b.GetWallUs()) })
	return list
}

// keepFailure changes a timer's state so that it stores its failure for an operator, because no hook has handled the
// failure. If a recurring alarm already stores one, further failures are only counted.
func (w *Worker) keepFailure(session, alarm string, state *wire.TimerState) {
	if state.Kept != nil {
		state.Kept.Later++
	} else {
		state.Kept = &wire.FailedWork{Cause: state.GetCause(), Error: state.GetFailure(), WallUs: w.cfg.Wall().UnixMicro()}
		w.cfg.Logger.Error("a failure is kept: see baton session show, and baton session retry", "session", session, "alarm", alarm)
	}
	state.Failure = nil
}

// keepMessage returns the change that stores a message whose delivery d has failed in a new timer, where an operator
// can retry or discard it. It returns nil if the session already stores too many such messages.
func keepMessage(over *handler.Overlay, m *wire.Message, d *wire.Delivery, now time.Time) *wire.TimerChange {
	count, size := 0, 0
	for _, t := range over.Timers() {
		if t.GetId().GetKind() == wire.TimerKind_TIMER_KIND_RETURNED {
			count, size = count+1, size+len(t.GetPayload())
		}
	}
	if count >= KeptMessagesMax || size >= keptMessageBytesMax {
		return nil
	}
	kept := &wire.FailedWork{
		Cause:  m.GetCause(),
		WallUs: now.UnixMicro(),
		Method: m.GetMethod(),
	}
	if m.GetFailure() == wire.Code_OK {
		kept.From = m.GetFrom()
		kept.Error = &wire.Reply{Code: d.GetFailure(), Message: d.GetFailureText()}
	} else {
		kept.To = m.GetTo()
		kept.Error = &wire.Reply{Code: m.GetFailure(), Message: m.GetFailureText()}
	}
	return &wire.TimerChange{
		Id:      &wire.TimerID{Kind: wire.TimerKind_TIMER_KIND_RETURNED, Name: fmt.Sprintf("%016x", m.GetCause())},
		AfterUs: keptUS, Payload: m.GetPayload(), State: &wire.TimerState{Kept: kept},
	}
}

// resolveFailure is the handler of wire.ResolveMethod, by which an operator retries or discards a failure that the
// session has stored. It removes the failure and, for a retry, runs the failed handler or its hook in the same
// transaction, with the idempotency key of the earlier runs. The reply is empty if the session no longer has that
// failure.
func (w *Worker) resolveFailure(tx *handler.Tx, payload []byte) ([]byte, error) {
	req := &wire.ResolveFailure{}
	if err := proto.Unmarshal(payload, req); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "invalid request to resolve a failure")
	}
	t := tx.Timer(req.GetTimer())
	kept := t.GetState().GetKept()
	if kept == nil || kept.GetCause() != req.GetCause() {
		return nil, nil
	}
	switch {
	case t.IsHeld() && req.GetStep() == wire.ResolveFailure_STEP_DISCARD:
		return []byte{1}, tx.EndHeldTask(t)
	case t.IsHeld():
		return []byte{1}, tx.RetryHeldTask(t)
	}
	err := tx.DropFailedWork(t)
	if err == nil && req.GetStep() != wire.ResolveFailure_STEP_DISCARD {
		err = w.runFailedWork(tx, t, req.GetStep() == wire.ResolveFailure_STEP_HOOK)
	}
	return []byte{1}, err
}

// runFailedWork retries the failure that is stored in a timer. It runs the handler that failed or, if the boolean is
// true, the failure hook. For an undeliverable message it always runs the hook.
func (w *Worker) runFailedWork(tx *handler.Tx, a *wire.Timer, hook bool) error {
	state, kept := a.GetState(), a.GetState().GetKept()
	r, client, exists := &request{}, "", true
	switch {
	case kept.GetTo() != "":
		r = w.newMessageRequest(tx.Session(), &wire.Message{
			To:          kept.GetTo(),
			Method:      kept.GetMethod(),
			Payload:     a.GetPayload(),
			Failure:     kept.GetError().GetCode(),
			FailureText: kept.GetError().GetMessage(),
		}, false)
		client, exists = r.messageClient(), r.outcome == nil
	case kept.GetFrom() != "":
		r = w.newMessageRequest(tx.Session(), &wire.Message{From: kept.GetFrom(), Method: kept.GetMethod(), Payload: a.GetPayload()}, false)
		client, exists = r.messageClient(), !hook
	case hook:
		client, exists = r.aimAtAlarm(a, state, kept.GetError()), w.hasFailureHook(a.GetId())
	default:
		client = r.aimAtAlarm(a, state, nil)
		if !a.GetId().BelongsToApp() && !w.canRunAlarm(a) {
			return wire.Errorf(
				wire.Code_UNKNOWN_METHOD,
				"the session's owner has no handler for %q: deploy a build that has it",
				a.GetId().Label(),
			)
		}
	}
	if !exists {
		return handler.ErrNoFailureHook
	}
	tx.SetCause(client, kept.GetCause())
	_, err := w.dispatch(tx, r, bytes.Clone(r.payload))
	return err
}
