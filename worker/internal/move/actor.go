package move

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/internal/live"
)

// Actors is what a move needs of the actors of a worker's sessions. Each operation in this file does its own locking, is
// atomic, and may be called from any goroutine. None waits for a handler or for the log, unless its comment says so.
type Actors interface {
	// Status describes a session as it is now.
	Status(session string) Status
	// Connections describes the connection of each client in Status.Connected, sorted by client instance.
	Connections(session string) []*wire.Connection

	// Invite sends the invitation to the connected clients of a session, and returns their instance ids. The session is
	// still served. Invite fails with STALE_EPOCH if the session is active in another epoch than the invitation's.
	Invite(session string, invitation *wire.Pivot) (clients [][]byte, err error)

	// Freeze stops serving the session of a migration, unless the callback check returns an error. The session does not
	// change between the check and the freeze. The check must only look at its argument, and must refuse a session that
	// is frozen already.
	//
	// No handler and no command of the session begins afterwards, but those that have begun go on. Attached clients in
	// the list warm are told to send their requests to the target, and are returned. The others are disconnected.
	Freeze(m *wire.Migration, warm [][]byte, check func(Status) error) (f Frozen, following [][]byte, err error)

	// Reserve keeps a session that is not in memory from being activated, until the caller ends the reservation. Work
	// for the session waits meanwhile. Reserve returns nil if the session is in memory.
	Reserve(session string) Reserved

	// CommitPivot queues the pivot of a session that moves here. The actor calls the callback command when no other
	// command of the session is in flight, and the session is not frozen for an earlier move. So the state in the result
	// is the newest, and a freeze for the next move waits for the pivot.
	//
	// If the callback returns nil, nothing further happens. Otherwise the actor proposes the command, and completes the
	// handover with its result. The callback must not call the actors.
	CommitPivot(session string, command func() *wire.Command, h Handover)
}

// Status is a copy of what the rules of moves need to know about a session. The zero value stands for a session that
// the worker does not have in memory.
type Status struct {
	// InMemory is set if the session is active, is frozen, or has queued work.
	InMemory bool
	// Epoch is the epoch in which the session is active, or 0.
	Epoch uint64
	// Serving is set if the session is active, has all its committed changes, and is not frozen.
	Serving bool
	// FrozenFor is the id of the migration for which the session is frozen, or 0.
	FrozenFor uint64
	// HandlerRuns is set while a handler runs that may change the session.
	HandlerRuns bool
	// KnownClients counts the client instances that the session has a record of, attached or not.
	KnownClients int
	// Connected lists the attached client instances that have a working stream. Listeners are not among them.
	Connected []string
}

// Frozen is a session that Actors.Freeze has stopped. The freeze never ends by itself, not even if the local replica
// shows another owner (H3). The caller must end it once: with HandOver, with Abandon, or with a Resume that reports true.
type Frozen interface {
	// Quiescent returns a channel that is closed when no handler of the session runs, and none of its commands is in
	// flight (H1). That stays so until the freeze ends.
	Quiescent() <-chan struct{}
	// InterruptHandler asks a handler that runs in an app to give up, and to leave its request to the next owner. It
	// does nothing after the freeze has ended.
	InterruptHandler()
	// RunningMethod names the method whose handler delays the quiescence. It reports false if no handler runs.
	RunningMethod() (string, bool)

	// LastChange returns the log position of the last change of a quiescent session. It reports false if the worker
	// does not know that position, because the session is not active or may lack a committed change.
	LastChange() (position uint64, known bool)
	// Cursors returns the last answered request and the last sent push of each attached client, sorted by client
	// instance.
	Cursors() []*wire.Cursor

	// HandOver drops the session, because it has another owner. Its clients are told that it has moved.
	HandOver()
	// Abandon drops the session, because the node stops before it knows the outcome of the move.
	Abandon()
	// Resume serves the session again, and calls its clients back. The argument is the successful result of a Claim that
	// the log has ordered after the last possible pivot. If the session has changed since that Claim, Resume does
	// nothing and reports false, and the caller must propose another Claim.
	Resume(claim *wire.Result) bool
}

// Reserved is a session that Actors.Reserve keeps inactive. The caller must call exactly one of the methods. Both then
// do the session's waiting work on the caller's goroutine, and so may run handlers.
type Reserved interface {
	// Release ends the reservation. The waiting work begins with a command, which the log refuses if the session has
	// moved meanwhile.
	Release()
	// Activate completes a handover with the session's result of a pivot that the caller has proposed.
	Activate(result *wire.Result, h Handover)
}

// Handover is what the actor of an arriving session needs of the move. When the log has answered the pivot, the actor
// calls the methods in this order, each at most once, and does no other work of the session in between. The methods
// must not block, nor call the actors.
type Handover interface {
	// LiveState is called if the pivot has a result. If the session has moved here, the application gets the returned
	// state before any handler runs.
	LiveState(result *wire.Result) live.State
	// TakeClients is called if the session has moved here and can be served. It ends the buffering of frames, and
	// returns the clients that have connected ahead of the pivot. The actor activates the session, attaches those of
	// the clients that the pivot names, and handles their buffered frames before any later frame. If TakeClients
	// reports false, the move was given up, and the actor activates nothing.
	TakeClients() ([]WarmClient, bool)
	// Finish is always called, with the pivot's result or with an error. The parameter accepted says whether
	// TakeClients was called.
	Finish(result *wire.Result, err error, accepted bool)
}

// WarmClient is a client that has connected to the target of a move, with the frames that it has sent so far.
type WarmClient struct {
	Client Client
	Frames []*wire.ClientFrame
}

// Client is the stream of a client that has presented the token of a move. Send and Bye never block.
type Client interface {
	Instance() string
	User() string

	Recv() (*wire.ClientFrame, error)
	Send(*wire.ServerFrame) error
	Bye(code wire.Code, message string)

	// Deliver passes a frame to the session after Handover.TakeClients, and reports whether the stream continues. It
	// waits until the actor has handled the buffered frames.
	Deliver(*wire.ClientFrame) bool
	// Detach tells the session, after Handover.TakeClients, that the stream has ended.
	Detach()
}
