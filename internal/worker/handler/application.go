package handler

import (
	"context"
	"io"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Application runs calls, queries, alarms, byte streams and hooks; package server's Mux provides
// one. The worker checks a request against Method and Hooks before it passes the request on, and
// recovers from panics.
type Application interface {
	Authorizer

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
	ServeStream(st Stream, method string) error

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
	// Remote methods run in an app, so they cannot crash the node. The Application enforces their time limit.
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
	// AppsVersion changes whenever an app connects or leaves, and so Guard.AppHooks may have changed.
	AppsVersion uint64
	// StateVersion is the version of the state that the handlers read and write.
	StateVersion uint32
}

// KeepsLiveState reports whether the application keeps live state.
func (h Hooks) KeepsLiveState() bool { return h.Freeze || h.Resume }

// FreezeGrace is how long a handler or a hook may delay a move before the move is aborted (H6).
const FreezeGrace = 5 * time.Second

// EndReason is the reason why a node no longer owns a session.
type EndReason string

// The reasons that Application.End is called with.
const (
	EndClosed  EndReason = "closed"  // a client or an operator closed the session
	EndExpired EndReason = "expired" // no client was attached for the session's TTL
	EndMoved   EndReason = "moved"   // the session moved to another node, as planned
	EndAsleep  EndReason = "asleep"  // the session was idle, and sleeps without an owner
	// EndLost: the cluster has taken the session from this node, because it seemed dead
	// or was cut off, or the cluster was restored without the session.
	EndLost    EndReason = "lost"
	EndStopped EndReason = "stopped" // this node stops, and still owned the session
)

// Call is the request that Application.Invoke runs.
type Call struct {
	Origin  Origin
	Method  string // or the name of the alarm or task
	Payload []byte // a copy, which the application may change
	// Timer is the alarm or task whose handler or failure hook runs.
	Timer *wire.TimerID
	// Peer is the other session of a message, or the key of a task.
	Peer string
	// InApp is set if an app runs the hook of a member, an expiry or an undeliverable message.
	InApp bool
	// Member has joined or left.
	Member Member
	// Err is the failure of an alarm, a message or a task.
	Err error
	// Task is set for the failure hook if a task's result handler has failed.
	Task *EndedTask
	// ViaNode is set for a client's call that waits in a node's queue, as calls over HTTP do.
	ViaNode bool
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

// IsStored reports whether the origin is a timer or a message of the session.
func (o Origin) IsStored() bool {
	switch o {
	case FromMessage, FromAlarm, FromAlarmFailure, FromUndeliverable, FromTaskResult, FromExpiry:
		return true
	}
	return false
}

// Stream is one run of a handler on a byte stream. streams.Run implements it, and documents the methods.
type Stream interface {
	io.ReadWriter
	SendMessage(m []byte) error
	RecvMessage() ([]byte, error)
	ReadOffset() uint64
	WriteOffset() uint64
	Ack(to uint64, cookie []byte) error
	Commit(fn func(*Tx) error) error

	Context() context.Context
	Session() string
	Fence() Fence
	Method() string
	Argument() []byte
	Resumed() (cookie []byte, again bool)
}
