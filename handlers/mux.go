package handlers

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// Mux maps methods to handlers, and holds the application's hooks. Register
// everything before the node opens, and the same on all nodes. Methods panic when a
// method or hook is registered twice.
type Mux struct {
	methods      map[string]*method
	tasks        map[string]*taskDefinition
	signals      map[string]SignalHandler // nil for a signal that is relayed
	types        []prefixType             // the longest prefix first
	typedMethods map[string]bool          // those that a type names
	middleware   []Middleware
	invoke       Invoker // dispatch, wrapped in the middleware

	onAlarm         func(*Tx, string, []byte) error
	onAlarmFailure  func(*Tx, string, []byte, error) error
	onUndeliverable func(*Tx, Message, error) error
	onJoin, onLeave func(*Tx, Member) error
	onExpiry        func(*Tx) error
	stateVersion    uint32
	onUpgrade       func(*Tx, uint32) error
	live            liveHooks
	onEnd           func(string, EndReason)
}

// method is a registered method. One of its handlers is set.
type method struct {
	handler.Method
	write  Handler
	read   ReadHandler
	stream func(tx *Tx, e *handler.StreamEvent, payload []byte) error
	// checkFields is set for a typed method. It fails if decoding would drop a field of a request.
	checkFields func(payload []byte) error
	// hasEndHook is set for a stream whose StreamHooks.End is not nil.
	hasEndHook bool
	// isShared is set for a query of HandleSharedRead.
	isShared bool
}

// Handler runs one call. Its writes through tx commit together with the reply,
// once, or not at all. After an error nothing is written, and the error is the
// reply: see [baton.AppError] for errors that clients can compare. A handler
// must not keep tx: after it has returned, reads find nothing and writes fail
// with BAD_REQUEST. It may modify payload, and may reuse the memory of its
// reply.
//
// A session's handlers run one at a time. A handler that blocks should
// therefore return when the Context of tx ends, which it does after
// server.Config.HandlerTimeout at the latest. Slow work belongs in a [Task].
type Handler func(tx *Tx, payload []byte) ([]byte, error)

// ReadHandler runs one query. It cannot write, and may run concurrently with
// other handlers of the session. It must not keep v, or modify its reply after
// returning.
type ReadHandler func(v *View, payload []byte) ([]byte, error)

// NewMux returns an empty Mux.
func NewMux() *Mux {
	m := &Mux{methods: map[string]*method{}, tasks: map[string]*taskDefinition{}, signals: map[string]SignalHandler{}}
	m.invoke, m.typedMethods = m.dispatch, map[string]bool{}
	m.register(wire.OutputMethod, &method{Method: handler.Method{Kind: handler.MethodRead, Builtin: true}, read: serveOutput})
	return m
}

func (m *Mux) register(name string, entry *method) {
	mustBeNew(fmt.Sprintf("method %q", name), wire.IsReservedMethod(name) || m.methods[name] != nil)
	m.methods[name] = entry
}

func mustBeNew(name string, exists bool) {
	if exists {
		panic("baton: " + name + " is registered twice")
	}
}

// Handle registers a method that may write.
func (m *Mux) Handle(name string, h Handler) {
	m.register(name, &method{Method: handler.Method{Kind: handler.MethodWrite}, write: h})
}

// HandleInternal registers a method for the back end, which calls it with
// server.Node.Call or [Tx.Send]. Clients get
// PERMISSION_DENIED, unless server.Config.Authorize has granted them
// [baton.PermitInternal].
func (m *Mux) HandleInternal(name string, h Handler) {
	m.register(name, &method{Method: handler.Method{Kind: handler.MethodWrite, Internal: true}, write: h})
}

// HandleRead registers a read-only method. Clients can use it with both Query
// and Call.
func (m *Mux) HandleRead(name string, h ReadHandler) {
	m.register(name, &method{Method: handler.Method{Kind: handler.MethodRead}, read: h})
}

// handleQuickRead is HandleRead for a handler that never blocks.
func (m *Mux) handleQuickRead(name string, h ReadHandler) {
	m.register(name, &method{Method: handler.Method{Kind: handler.MethodRead, Quick: true}, read: h})
}

// OnAlarm registers the handler of alarms, which [Tx.SetAlarm] sets. It runs at
// the session's owner, whether or not a client is attached, and takes effect
// once, even across crashes and moves. Its writes commit together with the
// removal of the alarm. After an error, a panic or the time limit nothing is
// written, and the handler runs again, after a pause that doubles from a second
// up to five minutes. After five failures the alarm is listed as failed work. A [Permanent] error or a [baton.AppError] ends
// it, and goes to the hook of [Mux.OnAlarmFailure].
//
// h also gets names that it does not know, as after a rollback. Return an error for those.
func (m *Mux) OnAlarm(h func(tx *Tx, name string, payload []byte) error) {
	mustBeNew("OnAlarm", m.onAlarm != nil)
	m.onAlarm = h
}

// OnEnd registers the hook that runs when this node no longer owns a session,
// so that the application can drop its in-memory state of that session. The
// hook runs once for each session that had a client here, with one of these
// reasons:
//
//   - [EndClosed] and [EndExpired]: the session is over.
//   - [EndMoved]: the session moved to another node as planned, after [LiveHooks].Freeze.
//   - [EndAsleep]: the session was idle, and sleeps; see server.Config.SleepAfter.
//   - [EndLost]: the cluster took the session from this node, because the node seemed dead
//     or was cut off. A handler whose Context has ended may still run.
//   - [EndStopped]: this node stops, and no other node had taken the session.
//
// It does not run at once when a client leaves a session that lives on, nor when the process is
// killed. It runs soon after the node has learned of the end. If the same node becomes the
// owner again, the hook returns before the session is served, or after five seconds.
func (m *Mux) OnEnd(hook func(session string, why EndReason)) {
	mustBeNew("OnEnd", m.onEnd != nil)
	m.onEnd = hook
}

// EndReason is the reason why a node no longer owns a session; see [Mux.OnEnd].
type EndReason string

// The reasons that the hook of [Mux.OnEnd] gets.
const (
	EndClosed  = EndReason(handler.EndClosed)
	EndExpired = EndReason(handler.EndExpired)
	EndMoved   = EndReason(handler.EndMoved)
	EndAsleep  = EndReason(handler.EndAsleep)
	EndLost    = EndReason(handler.EndLost)
	EndStopped = EndReason(handler.EndStopped)
)
