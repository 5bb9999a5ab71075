package server

import (
	"github.com/baton-cluster/baton/internal/worker"
)

// Mux maps methods to handlers, and holds the application's hooks. Register
// everything before the node opens, and the same on all nodes. Methods panic when a
// method or hook is registered twice.
type Mux struct{ m *worker.Mux }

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
func NewMux() *Mux { return &Mux{worker.NewMux()} }

// Handle registers a method that may write.
func (m *Mux) Handle(method string, h Handler) {
	m.m.Handle(method, func(tx *worker.Tx, payload []byte) ([]byte, error) { return h(&Tx{tx}, payload) })
}

// HandleInternal registers a method for the back end. [Node.Call] reaches it, from a program, an
// alarm or another session. Clients get PERMISSION_DENIED, unless Config.Authorize has granted
// them [baton.PermitInternal].
func (m *Mux) HandleInternal(method string, h Handler) {
	m.m.HandleInternal(method, func(tx *worker.Tx, payload []byte) ([]byte, error) { return h(&Tx{tx}, payload) })
}

// HandleRead registers a read-only method. Clients query it, and may call it.
func (m *Mux) HandleRead(method string, h ReadHandler) { m.m.HandleRead(method, h.inner()) }

// handleQuickRead is HandleRead for a handler that never blocks.
func (m *Mux) handleQuickRead(method string, h ReadHandler) { m.m.HandleQuickRead(method, h.inner()) }

func (h ReadHandler) inner() worker.ReadHandler {
	return func(v *worker.View, payload []byte) ([]byte, error) { return h(&View{v}, payload) }
}

// HandleStream registers a method that clients open byte streams to.
func (m *Mux) HandleStream(method string, h StreamHandler, options ...StreamOption) {
	inner := make([]worker.StreamOption, len(options))
	for i, o := range options {
		inner[i] = o.option
	}
	m.m.HandleStream(method, func(st *worker.ServerStream) error { return h(&ServerStream{st}) }, inner...)
}

// StreamOption changes how [Mux.HandleStream] serves a method: see [Resumable].
type StreamOption struct{ option worker.StreamOption }

// Resumable lets the streams of a method continue after planned moves. The handler must
// acknowledge what it has processed with [ServerStream.Ack]: the next handler reads on
// from there. Without this option a move ends the stream with STREAM_MOVED.
func Resumable() StreamOption { return StreamOption{worker.Resumable()} }

// OnFreeze registers the hook that returns what the application holds in memory for a
// session, so that a planned move can bring it to the next owner. No handler of the
// session runs from then until OnResume is called: at the next owner, or here if the move
// fails. Queries may still run, but are not answered.
//
// The session stays where it is if the hook returns an error, panics, or takes longer
// than five seconds.
func (m *Mux) OnFreeze(hook func(session string, fence Fence) ([]byte, error)) {
	m.m.OnFreeze(func(session string, fence worker.Fence) ([]byte, error) { return hook(session, Fence(fence)) })
}

// OnResume registers the hook that takes what OnFreeze returned. It runs before any
// handler or query of the new epoch runs on this node. If ok is false, there is nothing
// to take: the former owner crashed, or could not hand it over, and what this node may
// still hold for the session is out of date. The hook does not run for a session that was
// opened here, nor where node after node ended while it ran. It must return within five seconds.
func (m *Mux) OnResume(hook func(session string, epoch uint64, live []byte, ok bool)) {
	m.m.OnResume(hook)
}

// OnAlarm registers the handler of alarms, which [Tx.SetAlarm] sets. It runs at the session's
// owner, whether or not a client is attached, and takes effect once: also after crashes and
// moves. What it writes commits together with the end of the alarm. After an error or a panic
// nothing is written, the alarm is over, and the error is in the node's log: to try again,
// set the alarm again and return nil.
func (m *Mux) OnAlarm(h func(tx *Tx, name string, payload []byte) error) {
	m.m.OnAlarm(func(tx *worker.Tx, name string, payload []byte) error { return h(&Tx{tx}, name, payload) })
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
	m.m.OnEnd(func(session string, why worker.EndReason) { hook(session, EndReason(why)) })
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
