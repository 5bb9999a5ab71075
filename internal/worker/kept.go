package worker

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// Work without a caller is never dropped because its handler fails. It goes to the application's hook. Without a
// hook, or if the hook fails too, it is kept in an alarm as a wire.KeptFailure. So it is bounded, moves and is backed up
// like any alarm, and keeps its session from expiring.
//
//	work                         is kept in
//	an alarm or a task's result  its own alarm, which is then not due
//	a recurring alarm            its own alarm, which continues. Further failures are only counted
//	a returned message           a timer of its own kind
//
// An operator retries or discards a kept failure with a node's call of wire.ResolveMethod.

const (
	// keptUS is the delay of an alarm that only keeps a failure.
	keptUS = uint64(wire.AlarmDelayMax / time.Microsecond)
	// KeptMessagesMax and keptMessageBytesMax bound the returned messages that a session keeps, so that they leave
	// room for the application's own alarms and keys. The last message may exceed the bytes.
	KeptMessagesMax     = 64
	keptMessageBytesMax = wire.StateBytesMax / 8
)

func isMissingHook(reply *wire.Reply) bool {
	return proto.Equal(reply, handler.ErrorReply(handler.ErrNoFailureHook))
}

// hasFailureHook reports whether the application may have a hook for the failure of an alarm. Only an app
// knows whether it has one.
func (w *Worker) hasFailureHook(id *wire.TimerID) bool {
	return id.BelongsToApp() || w.app.Hooks().AlarmFailure
}

// Kept is a kept failure, with the timer that holds it.
type Kept struct {
	Timer *wire.TimerID
	*wire.KeptFailure
}

// ListKept returns the failures that a session keeps, the oldest first.
func ListKept(row *wire.SessionRow) (list []Kept) {
	for _, a := range row.GetTimers() {
		if a.KeepsFailure() {
			list = append(list, Kept{a.GetId(), a.GetState().GetKept()})
		}
	}
	slices.SortStableFunc(list, func(a, b Kept) int { return cmp.Compare(a.GetWallUs(), b.GetWallUs()) })
	return list
}

// keepFailure turns the failure in an alarm's state into a kept failure.
func (w *Worker) keepFailure(session, alarm string, state *wire.TimerState) {
	if state.Kept != nil {
		state.Kept.Later++
	} else {
		state.Kept = &wire.KeptFailure{Cause: state.GetCause(), Error: state.GetFailure(), WallUs: w.cfg.Wall().UnixMicro()}
		w.cfg.Logger.Error("a failure is kept: see baton session show, and baton session retry", "session", session, "alarm", alarm)
	}
	state.Failure = nil
}

// keepMessage returns the change that keeps a returned message, or nil if the session keeps too many.
func keepMessage(over *handler.Overlay, m *wire.Message, now time.Time) *wire.TimerChange {
	count, size := 0, 0
	for _, t := range over.Timers() {
		if t.GetId().GetKind() == wire.TimerKind_TIMER_KIND_RETURNED {
			count, size = count+1, size+len(t.GetPayload())
		}
	}
	if count >= KeptMessagesMax || size >= keptMessageBytesMax {
		return nil
	}
	kept := &wire.KeptFailure{
		Cause:  m.GetCause(),
		Error:  &wire.Reply{Code: m.GetFailure(), Message: m.GetFailureText()},
		WallUs: now.UnixMicro(),
		To:     m.GetTo(),
		Method: m.GetMethod(),
	}
	return &wire.TimerChange{
		Id:      &wire.TimerID{Kind: wire.TimerKind_TIMER_KIND_RETURNED, Name: fmt.Sprintf("%016x", m.GetCause())},
		AfterUs: keptUS, Payload: m.GetPayload(), State: &wire.TimerState{Kept: kept},
	}
}

// resolveFailure is the handler of wire.ResolveMethod. It removes a kept failure, and runs the failure's handler or hook
// in the same transaction, with the idempotency key of the earlier runs. Its reply is empty if the failure is not kept any more.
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
	err := tx.DropKeptFailure(t)
	if err == nil && req.GetStep() != wire.ResolveFailure_STEP_DISCARD {
		err = w.runKeptFailure(tx, t, req.GetStep() == wire.ResolveFailure_STEP_HOOK)
	}
	return []byte{1}, err
}

// runKeptFailure runs the handler or the hook of a kept failure. A returned message has only a hook.
func (w *Worker) runKeptFailure(tx *handler.Tx, a *wire.Timer, hook bool) error {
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
