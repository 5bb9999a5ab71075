package worker

import (
	"bytes"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// checkMethod returns a request's method, or an error if the caller cannot call it.
func (w *Worker) checkMethod(v *handler.View, r *request) (handler.Method, error) {
	m := w.app.Method(r.method)
	r.caller.methodExists = m.Kind != 0 && !m.Remote
	switch {
	case m.Kind != handler.MethodWrite && m.Kind != handler.MethodRead:
		return m, wire.Errorf(wire.Code_UNKNOWN_METHOD, "this server has no method %q", r.method)
	case m.Internal && !r.isInternal():
		return m, wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"method %q is internal: it needs the permission internal and the whole secret, or Node.Call",
			r.method,
		)
	case strings.HasPrefix(r.method, kv.MethodPrefix) && !r.isInternal() && w.belongsToApp(v):
		// With the built-in methods for keys, a client could otherwise forge the app's pushes, and fill the session's state.
		return m, wire.Errorf(wire.Code_PERMISSION_DENIED, "in a session of an app, %s needs the permission internal", r.method)
	}
	return m, nil
}

// belongsToApp reports whether an app may serve a session, has ever served its type, or has stored state in it. No app needs
// to be connected, and this node needs no port for apps.
func (w *Worker) belongsToApp(v *handler.View) (yes bool) {
	id := v.Session()
	if wire.TypePrefix(id) == "" {
		return false
	}
	for range v.Scan(wire.AppPrefix, "") {
		return true
	}
	w.cfg.View(func(st *state.Reader) { yes = st.HasAppToken(id) || st.HasHadApp(id) })
	return yes
}

// mayCrashNode reports whether a request runs the application's code in this process.
func (w *Worker) mayCrashNode(r *request) bool {
	switch r.origin {
	case handler.FromClient, handler.FromNode, handler.FromMessage:
		m := w.app.Method(r.method)
		return m.Kind != 0 && !m.Remote && !m.Builtin && !m.Quick
	case handler.FromAlarm, handler.FromAlarmFailure, handler.FromTaskResult:
		return r.event != nil && !r.event.timer.BelongsToApp() // a timer gets its event only when it runs
	}
	return !w.runsInApp(r)
}

// runsInApp reports whether a request's handler runs in an app, and not in the node's process.
func (w *Worker) runsInApp(r *request) bool {
	switch r.origin {
	case handler.FromClient, handler.FromNode, handler.FromMessage:
		return w.app.Method(r.method).Remote && (!wire.IsReservedMethod(r.method) || r.method == wire.RoomCallMethod)
	case handler.FromAlarm, handler.FromAlarmFailure, handler.FromTaskResult:
		return r.event.timer.BelongsToApp()
	}
	return r.event != nil && r.event.inApp
}

// dispatch runs a request's handler in a transaction, and turns a panic into an error. The worker serves its reserved
// methods itself, such as the reports of tasks. All other requests go to the application.
func (w *Worker) dispatch(tx *handler.Tx, r *request, payload []byte) (_ []byte, err error) {
	defer w.app.RecoverPanic(r.method, &err)
	switch {
	case r.origin == handler.FromStream:
		return w.runStreamHook(tx, r, payload)
	case r.origin >= handler.FromAlarm, r.origin == handler.FromNode && r.method == wire.RoomCallMethod:
	case r.origin == handler.FromNode && r.method == wire.PushMethod:
		return nil, tx.Push(payload)
	case r.origin == handler.FromNode && r.method == wire.TaskReportMethod:
		return w.applyTaskReport(tx, r, payload)
	case r.origin == handler.FromNode && r.method == wire.ResolveMethod:
		return w.resolveFailure(tx, payload)
	case r.origin == handler.FromNode && (r.method == wire.AckMethod || r.method == wire.CreateMethod):
		return nil, nil
	default:
		if _, err := w.checkMethod(tx.View(), r); err != nil {
			return nil, err
		}
		if err := r.checkAttempt(tx); err != nil {
			return nil, err
		}
	}
	call := handler.Call{Origin: r.origin, Method: r.method, Payload: payload, ViaNode: r.external != nil, IsCommit: r.step != nil}
	if e := r.event; e != nil {
		call.Timer, call.Peer, call.Member, call.Err, call.StateVersion = e.timer, e.peer, e.member, e.err, e.stateVersion
		call.InApp, call.Creates = e.inApp, e.creates
		if e.stream.closed != nil {
			call.Stream = &handler.StreamEvent{Hook: handler.StreamClose, Stream: *e.stream.closed}
		}
		if e.timer.IsTask() && r.origin == handler.FromAlarmFailure {
			call.Task = &handler.EndedTask{
				TaskID: handler.TaskID{
					Name: e.timer.GetName(),
					Key:  e.timer.GetKey(),
				},
				Result: bytes.Clone(e.result.GetPayload()),
				Err:    handler.ReplyError(e.result),
			}
		}
	}
	if r.step != nil {
		return tx.CommitStep(r.step, func() ([]byte, error) { return w.app.Invoke(tx, call) })
	}
	return w.app.Invoke(tx, call)
}

func (w *Worker) runQuery(v *handler.View, r *request) (_ []byte, err error) {
	defer w.app.RecoverPanic(r.method, &err)
	if r.isNodesRead() {
		return r.serveRead(v)
	}
	m, err := w.checkMethod(v, r)
	switch {
	case err != nil:
		return nil, err
	case m.Kind != handler.MethodRead:
		return nil, wire.Errorf(wire.Code_NOT_READ_ONLY, "method %q may write: call it instead of querying it", r.method)
	case v.IsNew() && w.canCreate(v.Session()):
		return nil, handler.ErrNeedsUpgrade
	case w.hasPassed(v.Attributes().DeadlineUS):
		return nil, errAtDeadline
	}
	return w.app.Query(v, r.method, r.payload)
}

// errAtDeadline is not SESSION_EXPIRED, because only the log knows whether a Write has moved the deadline just in time (S16).
var errAtDeadline = wire.Errorf(wire.Code_RETRY, "the session is reaching its deadline: retry")

// hasPassed reports whether a session's deadline has passed, by this node's estimate of log time.
func (w *Worker) hasPassed(deadlineUS uint64) (hasPassed bool) {
	if deadlineUS == 0 {
		return false
	}
	nowUS := w.cfg.LogTime()
	w.cfg.View(func(st *state.Reader) { hasPassed = st.HasPassed(deadlineUS, nowUS) })
	return hasPassed
}

// isNodesRead reports whether a query calls the built-in method that reads a session's keys and items
// (wire.ReadMethod), and has come from a node and not over a client's stream.
func (r *request) isNodesRead() bool {
	return r.method == wire.ReadMethod && (r.origin == handler.FromNode || r.external != nil)
}

// serveRead is the handler of the built-in query that reads a session's keys and items (wire.ReadMethod). A caller
// outside the cluster gets only the sizes of the collections.
func (r *request) serveRead(v *handler.View) ([]byte, error) {
	read := &wire.Read{}
	switch {
	case !r.isInternal():
		return nil, wire.Errorf(wire.Code_PERMISSION_DENIED, "the sizes of collections need the permission internal")
	case r.external != nil:
	case proto.Unmarshal(r.payload, read) != nil:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "invalid read")
	case read.GetAttempt() != nil && !v.IsCurrentAttempt(read.GetAttempt()): // so it never reads a later session of the same id
		return nil, wire.Errorf(wire.Code_TASK_SUPERSEDED, "%s", handler.RefusalMessage(wire.Code_TASK_SUPERSEDED))
	}
	page, err := v.Read(read)
	if err != nil {
		return nil, err
	}
	// A task waits while it sees a long list of its stream, and must stop waiting when that stream closes.
	page.Collections = slices.DeleteFunc(slices.Clone(page.Collections), v.IsOfClosedStream)
	return proto.Marshal(page)
}
