package worker

import (
	"bytes"
	"fmt"
	"log/slog"
	"runtime/debug"

	"github.com/baton-cluster/baton/internal/wire"
)

// Application runs calls, queries, alarms, byte streams and hooks; package server's Mux provides
// one. The worker checks a request against Method and Hooks before it passes the request on, and
// recovers from panics.
type Application interface {
	// Method describes a method. The zero value stands for an unknown name.
	Method(name string) Method
	// Hooks reports which of the optional handlers the application has.
	Hooks() Hooks

	// Invoke runs a call, an alarm, a message or a hook that has a transaction. Its changes to tx commit together with the reply; after an
	// error they are dropped, and the error is the reply, unless it is a NotRunError. Calls of one session never overlap.
	Invoke(tx *Tx, call Call) ([]byte, error)
	// Query runs a read-only method. It may overlap with other handlers of the session.
	Query(v *View, method string, payload []byte) ([]byte, error)
	// ServeStream serves a byte stream until it returns.
	ServeStream(st *ServerStream, method string) error

	// Freeze gives up a session's live state for a move. No handler runs until Resume is called:
	// at the target or, if the move aborts, here. After an error the move aborts, and the
	// application keeps the state.
	Freeze(session string, fence Fence) ([]byte, error)
	// Resume passes the result of Freeze, before any handler of epoch runs. If ok is false, the
	// live state was lost. It is not called for a session that was opened here.
	Resume(session string, epoch uint64, live []byte, ok bool)
	// End reports that this node does not own a session any more.
	End(session string, why EndReason)
}

// Method describes a method of an Application.
type Method struct {
	Kind MethodKind
	// Internal methods are for nodes, and for clients with PERMISSION_INTERNAL.
	Internal bool
	// Quick queries never block, so they run on the goroutine that reads the client's stream.
	Quick bool
	// Builtin methods are Baton's own, so they are never suspected of crashing the node.
	Builtin bool
	// Remote methods run in an app, so they cannot crash the node.
	Remote bool
	// Resumable byte streams continue after a planned move.
	Resumable bool
}

// MethodKind is the kind of handler that a method has.
type MethodKind uint8

// The kinds of methods.
const (
	MethodWrite MethodKind = iota + 1
	MethodRead
	MethodStream
)

// Hooks lists the optional handlers of an Application.
type Hooks struct {
	Alarm, AlarmFailure, Undeliverable, Join, Leave, Expiry, Upgrade, Freeze, Resume, End bool
	// Apps is set if apps may serve sessions; see package app.
	Apps bool
	// StateVersion is the version of the state that the handlers read and write.
	StateVersion uint32
}

// keepsLiveState reports whether the application keeps live state.
func (h Hooks) keepsLiveState() bool { return h.Freeze || h.Resume }

// Call is the request that Application.Invoke runs.
type Call struct {
	Origin  Origin
	Method  string // or the name of the alarm or task
	Payload []byte // a copy, which the application may change
	// Timer is the alarm or task whose handler or failure hook runs.
	Timer *wire.TimerID
	// Peer is the other session of a message, or the key of a task.
	Peer string
	// Member has joined or left.
	Member Member
	// Err is the failure of an alarm, a message or a task.
	Err error
	// Task is set for the failure hook if a task's result handler has failed.
	Task *EndedTask
	// StateVersion is the session's version before an upgrade.
	StateVersion uint32
}

// EndedTask is a task with the arguments of its result handler.
type EndedTask struct {
	TaskID
	Result []byte // a copy
	Err    error
}

// Origin is the source of a call.
type Origin uint8

// The sources of calls.
const (
	FromClient Origin = iota
	FromNode
	FromMessage
	// The origins below do not name a method.
	FromAlarm
	FromAlarmFailure
	FromUndeliverable
	FromTaskResult
	FromJoin
	FromLeave
	FromExpiry
	FromUpgrade
)

// guard is the worker's only way into the Application. It checks methods and callers, and turns
// panics into errors.
type guard struct {
	Application
	log *slog.Logger
}

// recoverPanic, when deferred, logs a panic of the named handler or hook and stores it in err.
func (g guard) recoverPanic(name string, err *error) {
	if p := recover(); p != nil {
		g.log.Error("a handler panicked", "method", name, "panic", p, "stack", string(debug.Stack()))
		*err = wire.Errorf(wire.Code_HANDLER_PANIC, "the handler of %q panicked: %s", name, truncateText(fmt.Sprint(p)))
	}
}

// checkMethod returns a request's method, or an error if the caller cannot call it.
func (g guard) checkMethod(r *request) (Method, error) {
	m := g.Method(r.method)
	r.caller.methodExists = m.Kind != 0 && !m.Remote
	switch {
	case m.Kind != MethodWrite && m.Kind != MethodRead:
		return m, wire.Errorf(wire.Code_UNKNOWN_METHOD, "this server has no method %q", r.method)
	case m.Internal && !r.internal:
		return m, wire.Errorf(wire.Code_PERMISSION_DENIED, "method %q is internal: it needs the permission internal and the whole secret, or Node.Call", r.method)
	}
	return m, nil
}

// mayCrashNode reports whether a request runs the application's code in this process.
func (g guard) mayCrashNode(r *request) bool {
	switch r.origin {
	case FromClient, FromNode, FromMessage:
		m := g.Method(r.method)
		return m.Kind != 0 && !m.Remote && !m.Builtin && !m.Quick || r.method == wire.ResolveMethod
	case FromAlarm, FromAlarmFailure, FromTaskResult:
		return !r.event.timer.BelongsToApp()
	}
	return true
}

// invokeHandler runs a call. The worker's own methods do not reach the application.
func (g guard) invokeHandler(tx *Tx, r *request, payload []byte) (_ []byte, err error) {
	defer g.recoverPanic(r.method, &err)
	switch {
	case r.origin >= FromAlarm:
	case r.origin == FromClient && r.method == wire.StreamCommitMethod:
		return tx.w.streams.runCommit(tx, payload)
	case r.origin == FromNode && r.method == wire.PushMethod:
		return nil, tx.Push(payload)
	case r.origin == FromNode && r.method == wire.TaskReportMethod:
		return nil, tx.applyTaskReport(payload)
	case r.origin == FromNode && r.method == wire.ResolveMethod:
		return g.resolveFailure(tx, payload)
	case r.origin == FromNode && r.method == wire.AckMethod:
		return nil, nil
	default:
		if _, err := g.checkMethod(r); err != nil {
			return nil, err
		}
	}
	call := Call{Origin: r.origin, Method: r.method, Payload: payload}
	if e := r.event; e != nil {
		call.Timer, call.Peer, call.Member, call.Err = e.timer, e.peer, e.member, e.err
		if e.timer.IsTask() && r.origin == FromAlarmFailure {
			call.Task = &EndedTask{TaskID{e.timer.GetName(), e.timer.GetKey()}, bytes.Clone(e.result.GetPayload()), replyError(e.result)}
		}
	}
	if r.origin == FromUpgrade {
		call.StateVersion = tx.over.act.stateVersion
	}
	return g.Invoke(tx, call)
}

func (g guard) runQuery(v *View, r *request) (_ []byte, err error) {
	defer g.recoverPanic(r.method, &err)
	m, err := g.checkMethod(r)
	switch {
	case err != nil:
		return nil, err
	case m.Kind != MethodRead:
		return nil, wire.Errorf(wire.Code_NOT_READ_ONLY, "method %q may write: call it instead of querying it", r.method)
	}
	v.internal = r.internal
	return g.Query(v, r.method, r.payload)
}

func (g guard) serveStream(st *ServerStream) (err error) {
	defer g.recoverPanic(st.st.method, &err)
	return g.ServeStream(st, st.st.method)
}

func (g guard) callFreezeHook(session string, fence Fence) (live []byte, err error) {
	defer g.recoverPanic("OnFreeze", &err)
	if live, err = g.Freeze(session, fence); err != nil {
		code, text := classifyError(err)
		return nil, wire.Errorf(code, "the application's freeze hook refused: %s", text)
	}
	return live, nil
}

// callResumeHook reports whether the application has accepted the live state.
func (g guard) callResumeHook(session string, epoch uint64, live []byte, ok bool) bool {
	if !g.Hooks().Resume {
		return false
	}
	defer g.recoverPanic("OnResume", new(error))
	g.Resume(session, epoch, live, ok)
	return true
}

func (g guard) callEndHook(session string, why EndReason) {
	defer g.recoverPanic("OnEnd", new(error))
	g.End(session, why)
}
