package handlers

import (
	"context"
	"errors"

	"github.com/baton-cluster/baton/worker/handler"
)

// Request is one run of a handler, as middleware sees it.
type Request struct {
	// Kind is the source of the request, which also determines the type of its
	// handler.
	Kind RequestKind
	// Method is the name of the method, stream, alarm or task, or of the hook, such as "OnJoin".
	Method string
	// Payload is the handler's argument. Middleware may replace it.
	Payload []byte
	// Fence names the session, the caller and its identity.
	Fence Fence
	// Tx is the handler's transaction: the middleware's changes commit or are
	// dropped together with the handler's. It is nil for a query and an attempt of a task.
	Tx *Tx

	view   *View
	task   *TaskCtx
	stream *handler.StreamEvent
	method *method // nil unless a method runs
	member Member
	from   uint32 // the state version before an upgrade
	peer   string // the receiver of an undeliverable message
	err    error  // the argument of a failure hook or a result handler
	// needsAllFields is set if Payload is a method's request that no caller could send again.
	needsAllFields bool
}

// Context returns the handler's context.
func (r Request) Context() context.Context {
	switch {
	case r.Tx != nil:
		return r.Tx.Context()
	case r.view != nil:
		return r.view.Context()
	}
	return r.task
}

// RequestKind is the source of a [Request].
type RequestKind string

// The kinds of requests.
const (
	KindCall     RequestKind = "call"      // a client's Session.Call
	KindNodeCall RequestKind = "node_call" // Node.Call
	KindAlarm    RequestKind = "alarm"
	KindQuery    RequestKind = "query" // a client's Session.Query

	KindMessage       RequestKind = "message" // another session's Tx.Send
	KindTask          RequestKind = "task"    // an attempt of a task
	KindTaskResult    RequestKind = "task_result"
	KindAlarmFailure  RequestKind = "alarm_failure"
	KindUndeliverable RequestKind = "undeliverable"
	KindCreate        RequestKind = "create"
	KindJoin          RequestKind = "join"
	KindLeave         RequestKind = "leave"
	KindExpiry        RequestKind = "expiry"
	KindUpgrade       RequestKind = "upgrade"
	KindStream        RequestKind = "stream" // any hook of a stream
)

var requestKinds = [...]RequestKind{
	handler.FromClient: KindCall, handler.FromNode: KindNodeCall, handler.FromMessage: KindMessage, handler.FromAlarm: KindAlarm,
	handler.FromAlarmFailure: KindAlarmFailure, handler.FromUndeliverable: KindUndeliverable, handler.FromTaskResult: KindTaskResult,
	handler.FromJoin: KindJoin, handler.FromLeave: KindLeave, handler.FromExpiry: KindExpiry, handler.FromUpgrade: KindUpgrade,
	handler.FromStream: KindStream,
}

// Invoker runs a request and returns its reply. Only calls, queries and attempts of tasks have a reply.
type Invoker func(r Request) ([]byte, error)

// Middleware wraps all handlers. To refuse a request, it returns an error without calling next.
type Middleware func(next Invoker) Invoker

// Use adds middleware around every kind of [Request], including
// handlers that are registered later. The middleware that was added first runs first.
//
// Like a handler, middleware may run again for a request whose node died, and does not run for a
// repeated request whose reply is cached. It does not see unknown methods, calls that lack the
// permission, or server.Node.Push.
func (m *Mux) Use(middleware ...Middleware) {
	m.middleware = append(m.middleware, middleware...)
	m.invoke = m.dispatch
	for i := range m.middleware {
		m.invoke = m.middleware[len(m.middleware)-1-i](m.invoke)
	}
}

// dispatch is the innermost Invoker: it runs the handler.
func (m *Mux) dispatch(r Request) ([]byte, error) {
	if r.needsAllFields && r.method != nil && r.method.checkFields != nil {
		if err := r.method.checkFields(r.Payload); err != nil {
			return nil, handler.Unreadable(err)
		}
	}
	switch r.Kind {
	case KindAlarm:
		return nil, m.onAlarm(r.Tx, r.Method, r.Payload)
	case KindAlarmFailure:
		return nil, m.onAlarmFailure(r.Tx, r.Method, r.Payload, r.err)
	case KindUndeliverable:
		return nil, m.onUndeliverable(r.Tx, Message{To: r.peer, Method: r.Method, Payload: r.Payload}, r.err)
	case KindTask:
		return m.tasks[r.Method].run(r.task, r.Payload)
	case KindTaskResult:
		return nil, m.tasks[r.Method].done(r.Tx, r.Payload, r.err)
	case KindCreate:
		return nil, m.typeOf(r.Fence.Session).OnCreate(r.Tx)
	case KindJoin:
		return nil, m.onJoin(r.Tx, r.member)
	case KindLeave:
		return nil, m.onLeave(r.Tx, r.member)
	case KindExpiry:
		return nil, m.onExpiry(r.Tx)
	case KindUpgrade:
		r.Tx.isUpgrade = true
		return nil, m.onUpgrade(r.Tx, r.from)
	}
	if r.method == nil {
		return nil, errors.New("middleware must pass on the request that it got")
	}
	if err := m.checkType(r.Fence.Session, r.Method); err != nil {
		return nil, err
	}
	switch {
	case r.stream != nil:
		return nil, r.method.stream(r.Tx, r.stream, r.Payload)
	case r.view != nil:
		return r.method.read(r.view, r.Payload)
	case r.method.read != nil:
		return r.method.read(&View{r.Tx.tx.View()}, r.Payload)
	}
	return r.method.write(r.Tx, r.Payload)
}

// application adapts a Mux to handler.Application, and keeps that interface's
// methods out of the public API.
type application struct{ *Mux }

func (a application) Method(name string) handler.Method {
	m := a.methods[name]
	if m == nil {
		return handler.Method{}
	}
	info := m.Method
	info.Quick = info.Quick && len(a.middleware) == 0 // middleware may block
	return info
}

func (a application) Hooks() handler.Hooks {
	return handler.Hooks{
		Alarm: a.onAlarm != nil, AlarmFailure: a.onAlarmFailure != nil, Undeliverable: a.onUndeliverable != nil,
		Join: a.onJoin != nil, Leave: a.onLeave != nil, Expiry: a.onExpiry != nil,
		Freeze: a.live != nil, Resume: a.live != nil, End: a.onEnd != nil,
		Upgrade: a.onUpgrade != nil, StateVersion: a.stateVersion,
	}
}

func (a application) Invoke(tx *handler.Tx, c handler.Call) ([]byte, error) {
	r := Request{
		Kind: requestKinds[c.Origin], Method: c.Method, Payload: c.Payload, Fence: Fence(tx.Fence()), Tx: &Tx{tx: tx},
		method: a.methods[c.Method], member: Member(c.Member), peer: c.Peer, err: c.Err, from: c.StateVersion,
	}
	r.needsAllFields = c.IsCommit || r.Kind == KindMessage || r.Kind == KindUndeliverable
	if c.Creates {
		r.Kind = KindCreate
	}
	switch r.Kind {
	case KindStream:
		r.stream = c.Stream
		if err := a.invokeStreamHook(r); err != nil {
			return nil, err
		}
		return nil, r.Tx.checkMoves()
	case KindMessage:
		r.Tx.sender = c.Peer
	case KindTaskResult:
		r.Tx.taskKey = c.Peer
	case KindAlarmFailure:
		r.Tx.task = c.Task
		if c.Task != nil {
			r.Tx.taskKey = c.Task.Key
		}
	}
	reply, err := a.invoke(r)
	if err != nil {
		return reply, err
	}
	return reply, r.Tx.checkMoves()
}

func (a application) Query(v *handler.View, name string, payload []byte) ([]byte, error) {
	m := a.methods[name]
	v.IsShared = m != nil && m.isShared && len(a.middleware) == 0
	return a.invoke(Request{Kind: KindQuery, Method: name, Payload: payload, Fence: Fence(v.Fence()), view: &View{v}, method: m})
}

func (a application) Freeze(session string, fence handler.Fence) ([]byte, error) {
	return a.live.freeze(session, Fence(fence))
}

func (a application) Resume(session string, epoch uint64, live []byte, ok bool) error {
	return a.live.resume(session, epoch, live, ok)
}

func (a application) End(session string, why handler.EndReason) { a.onEnd(session, EndReason(why)) }
