package server

import (
	"fmt"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
)

// Mux maps methods to handlers, and holds the application's hooks. Register
// everything before the node opens, and the same on all nodes. Methods panic when a
// method or hook is registered twice.
type Mux struct {
	methods    map[string]*method
	middleware []Middleware
	invoke     Invoker // dispatch, wrapped in the middleware

	onAlarm  func(*Tx, string, []byte) error
	onFreeze func(string, Fence) ([]byte, error)
	onResume func(string, uint64, []byte, bool)
	onEnd    func(string, EndReason)
}

// method is a registered method. One of its handlers is set.
type method struct {
	worker.Method
	write  Handler
	read   ReadHandler
	stream StreamHandler
}

// Handler runs one call. What it writes through tx commits together with the reply,
// once, or not at all. After an error nothing is written, and the error is the reply:
// see [baton.AppError] for errors that clients can compare. A handler must not keep tx: after
// it has returned, reads find nothing and writes fail with BAD_REQUEST. It may change payload,
// and use the memory of its reply again.
//
// Handlers of a session run one after the other. A handler that waits for something
// should therefore return when the Context of tx ends.
type Handler func(tx *Tx, payload []byte) ([]byte, error)

// ReadHandler runs one query. It cannot write, and may run beside other handlers of
// the session. It must not keep v, nor change what it has returned.
type ReadHandler func(v *View, payload []byte) ([]byte, error)

// StreamHandler serves one byte stream, beside the session's calls and other streams,
// until it returns. The client then reads what was written, and after it io.EOF or the
// error. A handler must not keep st.
//
// A handler must return soon when the Context of st ends. If the cause is STREAM_MOVED,
// the session is about to move. A resumable handler that returns that error, as Read and
// Write do, is started again at the new owner, or here if the move fails.
type StreamHandler func(st *ServerStream) error

// NewMux returns an empty Mux.
func NewMux() *Mux {
	m := &Mux{methods: map[string]*method{}}
	m.invoke = m.dispatch
	return m
}

func (m *Mux) register(name string, entry *method) {
	mustBeNew(fmt.Sprintf("method %q", name), wire.OwnMethod(name) || m.methods[name] != nil)
	m.methods[name] = entry
}

func mustBeNew(name string, exists bool) {
	if exists {
		panic("baton: " + name + " is registered twice")
	}
}

// Handle registers a method that may write.
func (m *Mux) Handle(name string, h Handler) {
	m.register(name, &method{Method: worker.Method{Kind: worker.MethodWrite}, write: h})
}

// HandleInternal registers a method for the back end. [Node.Call] reaches it, from a program, an
// alarm or another session. Clients get PERMISSION_DENIED, unless Config.Authorize has granted
// them [baton.PermitInternal].
func (m *Mux) HandleInternal(name string, h Handler) {
	m.register(name, &method{Method: worker.Method{Kind: worker.MethodWrite, Internal: true}, write: h})
}

// HandleRead registers a read-only method. Clients query it, and may call it.
func (m *Mux) HandleRead(name string, h ReadHandler) {
	m.register(name, &method{Method: worker.Method{Kind: worker.MethodRead}, read: h})
}

// handleQuickRead is HandleRead for a handler that never blocks.
func (m *Mux) handleQuickRead(name string, h ReadHandler) {
	m.register(name, &method{Method: worker.Method{Kind: worker.MethodRead, Quick: true}, read: h})
}

// HandleStream registers a method that clients open byte streams to.
func (m *Mux) HandleStream(name string, h StreamHandler, options ...StreamOption) {
	entry := &method{Method: worker.Method{Kind: worker.MethodStream}, stream: h}
	for _, o := range options {
		entry.Resumable = entry.Resumable || o.resumable
	}
	m.register(name, entry)
}

// StreamOption changes how [Mux.HandleStream] serves a method: see [Resumable].
type StreamOption struct{ resumable bool }

// Resumable lets the streams of a method continue after planned moves. The handler must
// acknowledge what it has processed with [ServerStream.Ack]: the next handler reads on
// from there. Without this option a move ends the stream with STREAM_MOVED.
func Resumable() StreamOption { return StreamOption{resumable: true} }

// OnFreeze registers the hook that returns what the application holds in memory for a
// session, so that a planned move can bring it to the next owner. No handler of the
// session runs from then until OnResume is called: at the next owner, or here if the move
// fails. Queries may still run, but are not answered.
//
// The session stays where it is if the hook returns an error, panics, or takes longer
// than five seconds.
func (m *Mux) OnFreeze(hook func(session string, fence Fence) ([]byte, error)) {
	mustBeNew("OnFreeze", m.onFreeze != nil)
	m.onFreeze = hook
}

// OnResume registers the hook that takes what OnFreeze returned. It runs before any
// handler or query of the new epoch runs on this node. If ok is false, there is nothing
// to take: the former owner crashed, or could not hand it over, and what this node may
// still hold for the session is out of date. The hook does not run for a session that was
// opened here, nor where node after node ended while it ran. It must return within five seconds.
func (m *Mux) OnResume(hook func(session string, epoch uint64, live []byte, ok bool)) {
	mustBeNew("OnResume", m.onResume != nil)
	m.onResume = hook
}

// OnAlarm registers the handler of alarms, which [Tx.SetAlarm] sets. It runs at the session's
// owner, whether or not a client is attached, and takes effect once: also after crashes and
// moves. What it writes commits together with the end of the alarm. After an error or a panic
// nothing is written, the alarm is over, and the error is in the node's log: to try again,
// set the alarm again and return nil.
func (m *Mux) OnAlarm(h func(tx *Tx, name string, payload []byte) error) {
	mustBeNew("OnAlarm", m.onAlarm != nil)
	m.onAlarm = h
}

// OnEnd registers the hook that runs when this node does not own a session any more, so
// that the application can drop what it holds in memory for it. The hook runs once for
// each session that had a client here, with one of these reasons:
//
//   - [EndClosed] and [EndExpired]: the session is over.
//   - [EndMoved]: the session moved to another node as planned, after OnFreeze.
//   - [EndLost]: the cluster took the session from this node, because the node seemed dead
//     or was cut off. A handler whose Context has ended may still run.
//   - [EndStopped]: this node stops, and no other node had taken the session.
//
// It does not run when a client leaves a session that lives on, nor when the process is
// killed. It runs soon after the node has learned of the end. If the same node becomes the
// owner again, the hook returns before the session is served, or after five seconds.
func (m *Mux) OnEnd(hook func(session string, why EndReason)) {
	mustBeNew("OnEnd", m.onEnd != nil)
	m.onEnd = hook
}

// EndReason says why a node does not own a session any more; see [Mux.OnEnd].
type EndReason string

// The reasons that the hook of [Mux.OnEnd] gets.
const (
	EndClosed  = EndReason(worker.EndClosed)
	EndExpired = EndReason(worker.EndExpired)
	EndMoved   = EndReason(worker.EndMoved)
	EndLost    = EndReason(worker.EndLost)
	EndStopped = EndReason(worker.EndStopped)
)
