// Package streams serves the byte streams of the sessions that a worker owns: it runs their handlers, reconnects their
// clients, and carries them through a move. Like live state, streams outlive activations and follow ownership: they
// are lost when their epoch ends, unless a move carries them.
//
// It authenticates nobody, and commits nothing: the worker does both.
package streams

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// streamsMax bounds the byte stream handlers that a node runs at once. With one
// flow-control window in each direction and another in the send queue, they use
// at most 3 GiB.
const streamsMax = 4096

// Link is one connection of a client to a byte stream. Send and Bye never block.
type Link interface {
	Recv() (*wire.ClientFrame, error)
	Send(*wire.ServerFrame) error
	// Bye sends the connection's last frame, which tells the client why the connection ends.
	Bye(code wire.Code, message string)
}

// Config holds the dependencies of a Table. All fields are required.
type Config struct {
	App   *handler.Guard
	View  func(func(*store.Reader))
	Clock env.Clock
	// Incarnation returns the worker's current incarnation, or 0.
	Incarnation func() uint64
	// Spawn runs a function on a new goroutine. The worker waits for these goroutines when it stops.
	Spawn func(func())
}

// Table holds the byte streams of a worker. It is safe for concurrent use, and calls nothing that locks a session.
//
// Lock order: Table.mu, Stream.mu.
type Table struct {
	cfg     Config
	ctx     context.Context // ends when the node stops
	running atomic.Int64    // number of stream handlers that have not returned

	mu sync.Mutex
	of map[string]*sessionStreams
}

// New returns an empty Table. After ctx has ended, the caller must call EndAllStreams.
func New(ctx context.Context, cfg Config) *Table {
	return &Table{cfg: cfg, ctx: ctx, of: map[string]*sessionStreams{}}
}

// Attachment describes a client that connects to a byte stream, and the epoch of the session to which the client is
// attached.
type Attachment struct {
	Epoch uint64
	First uint64 // the log position at which this node first saw the epoch
	// Since is the earliest epoch from which on every change of owner was a move that carried all byte streams. If the
	// client first requested a stream in that epoch or later, and this node does not know the stream, its handler has
	// never started.
	Since    uint64
	Shared   bool // the session admits several clients at once
	Identity string
}

type sessionStreams struct {
	epoch, first uint64 // the session's epoch, and the log position at which this node first saw it
	// migration is the id of the move for which all handlers are stopped, or 0. No handler may start while it is set.
	migration uint64
	byKey     map[streamKey]*Stream
	// lost holds, for each client instance, the highest number of a stream that the node has ended while the client was
	// away or displaced. A client that never got the confirmation of the stream's start may request the stream again,
	// and its handler must not start twice.
	lost map[string]uint64
}

// lostMax bounds the clients of one session for which the table remembers streams that it has ended without the client
// knowing. A session has more such clients only if its clients keep displacing each other.
const lostMax = 256

func (e *sessionStreams) markLost(key streamKey) {
	if e.lost == nil {
		e.lost = make(map[string]uint64)
	}
	before, known := e.lost[key.client]
	for client := range e.lost {
		if known || len(e.lost) < lostMax {
			break
		}
		delete(e.lost, client)
	}
	e.lost[key.client] = max(before, key.id)
}

// streamKey identifies a byte stream within a session: by its client instance, and the number that the client has given
// the stream.
type streamKey struct {
	client string
	id     uint64
}

// ErrFrozen is the error for a client whose session is moving.
var ErrFrozen = wire.Errorf(wire.Code_FROZEN, "the session is moving: retry")

// Connect connects a client's link to the byte stream that the request f names. If that stream is new, Connect creates
// it and starts its handler. The caller must have authenticated the client, must keep the client attached during the
// call, and must then call Serve on the result.
func (t *Table) Connect(link Link, f *wire.StreamReq, att Attachment) (*Stream, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.enterEpoch(f.GetSession(), att.Epoch, att.First)
	switch {
	case e == nil:
		return nil, wire.Errorf(wire.Code_RETRY, "the session begins a later epoch here: retry")
	case e.migration != 0:
		return nil, ErrFrozen
	}
	key := streamKey{string(f.GetInstance()), f.GetStream()}
	st := e.byKey[key]
	fresh := st == nil
	if fresh {
		if err := t.checkCanStart(e, att, f); err != nil {
			t.removeIfEmpty(f.GetSession(), e)
			return nil, err
		}
		st = t.newStream(f.GetSession(), e, key, att.Identity)
		st.method, st.argument = f.GetMethod(), f.GetArgument()
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if err := st.connectLink(link, f); err != nil {
		t.removeIfEmpty(f.GetSession(), e)
		return nil, err
	}
	if fresh {
		e.byKey[key] = st
		st.startHandler()
	}
	return st, nil
}

// checkCanStart returns an error if an unknown stream must not start. A stream must
// not start twice, so it is refused if the client saw it start, or if it may
// have started in an earlier epoch. Epochs from att.Since on are safe: a
// move would have carried the stream here.
func (t *Table) checkCanStart(e *sessionStreams, att Attachment, f *wire.StreamReq) error {
	client := string(f.GetInstance())
	switch {
	case f.GetOpened() || f.GetBorn() < att.Since || f.GetBorn() > e.epoch || f.GetStream() <= e.lost[client]:
		return wire.Errorf(
			wire.Code_STREAM_LOST,
			"the stream has ended, or its node has failed and the progress of its handler is unknown: open another stream",
		)
	case t.cfg.App.Method(f.GetMethod()).Kind != handler.MethodStream:
		return wire.Errorf(wire.Code_UNKNOWN_METHOD, "this server has no stream method %q", f.GetMethod())
	case len(e.byKey) >= wire.StreamsPerSessionMax:
		return wire.Errorf(wire.Code_TOO_MANY, "a session has at most %d byte streams at once: end some first", wire.StreamsPerSessionMax)
	case att.Shared && e.countUserStreams(client, att.Identity) >= wire.StreamsPerMemberMax:
		return wire.Errorf(
			wire.Code_TOO_MANY,
			"a user has at most %d byte streams in a shared session: end some first",
			wire.StreamsPerMemberMax,
		)
	case t.running.Load() >= streamsMax:
		return wire.Errorf(wire.Code_TOO_MANY, "this node serves %d byte streams already: try again later", streamsMax)
	}
	return nil
}

// countUserStreams returns the number of byte streams of a client, and of other clients
// with its identity.
func (e *sessionStreams) countUserStreams(client, identity string) (n int) {
	for key, st := range e.byKey {
		if key.client == client || identity != "" && st.identity == identity {
			n++
		}
	}
	return n
}

func (t *Table) newStream(session string, e *sessionStreams, key streamKey, identity string) *Stream {
	return &Stream{t: t, session: session, key: key, identity: identity, epoch: e.epoch, changed: make(chan struct{})}
}

// enterEpoch returns the record of the session's byte streams for the given epoch, and creates the record if necessary.
// It ends the streams of an earlier epoch. It returns nil if the table already has a later epoch. The parameter first
// is the log position at which this node first saw the epoch. t.mu is held.
func (t *Table) enterEpoch(session string, epoch, first uint64) *sessionStreams {
	e := t.of[session]
	switch {
	case e != nil && e.epoch == epoch:
		return e
	case e != nil && e.epoch > epoch:
		return nil
	case e != nil:
		t.endSessionStreams(session, e, errStreamLost)
	}
	e = &sessionStreams{epoch: epoch, first: first, byKey: make(map[streamKey]*Stream)}
	t.of[session] = e
	return e
}

// removeIfEmpty deletes a session's record if it has no streams, no lost
// streams and no move. t.mu is held.
func (t *Table) removeIfEmpty(session string, e *sessionStreams) {
	if t.of[session] == e && len(e.byKey) == 0 && len(e.lost) == 0 && e.migration == 0 {
		delete(t.of, session)
	}
}

// removeStream ends a stream permanently, and removes it from the table. The error why is passed to the handler and the
// client; it is nil if the stream has completed and all its data was delivered.
func (t *Table) removeStream(st *Stream, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.of[st.session]; e != nil && e.byKey[st.key] == st {
		delete(e.byKey, st.key)
		if wire.CodeOf(why) == wire.Code_STREAM_LOST {
			e.markLost(st.key)
		}
		t.removeIfEmpty(st.session, e)
	}
	st.terminate(why)
}

// terminate notifies handler and client that the stream is over.
func (st *Stream) terminate(why error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.gone = true
	st.stopReconnectTimer()
	if st.run != nil {
		st.run.cancel(why)
	}
	if st.link != nil {
		code, message := wire.Code_OK, ""
		if why != nil {
			code, message = handler.ClassifyError(why)
		}
		st.link.Bye(code, message)
		st.link = nil
	}
	st.notify()
}

var errStreamLost = wire.Errorf(wire.Code_STREAM_LOST, "the session has another owner, and the stream did not come along")

// endSessionStreams ends all streams of a session. t.mu is held.
func (t *Table) endSessionStreams(session string, e *sessionStreams, why error) {
	if t.of[session] == e {
		delete(t.of, session)
	}
	for _, st := range e.byKey {
		st.terminate(why)
	}
}

// EndEarlierEpochs ends the session's byte streams with STREAM_LOST if they belong to an epoch before the given epoch.
func (t *Table) EndEarlierEpochs(session string, epoch uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.of[session]; e != nil && e.epoch < epoch {
		t.endSessionStreams(session, e, errStreamLost)
	}
}

// DisconnectLinks closes the connections of a client instance's byte streams in a session, or of all the session's byte
// streams if client is "". The streams remain, and the clients may reconnect.
func (t *Table) DisconnectLinks(session, client string, code wire.Code, message string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.of[session]
	if e == nil {
		return
	}
	for key, st := range e.byKey {
		if client == "" || key.client == client {
			st.mu.Lock()
			st.disconnectLink(code, message)
			st.mu.Unlock()
		}
	}
}

// EndClientStreams ends the streams of a client that has detached, or that was
// displaced and may not know it yet.
func (t *Table) EndClientStreams(session, client string, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.of[session]
	if e == nil {
		return
	}
	for key, st := range e.byKey {
		if key.client == client {
			delete(e.byKey, key)
			if wire.CodeOf(why) == wire.Code_DISPLACED {
				e.markLost(key)
			}
			st.terminate(why)
		}
	}
	t.removeIfEmpty(session, e)
}

// HandleDeactivation ends a session's byte streams when the session's activation ends; code and message say why. If the
// code is NOT_ATTACHED, the streams remain, because this worker still owns the session and the client may reconnect.
func (t *Table) HandleDeactivation(session string, code wire.Code, message string) {
	if code == wire.Code_NOT_ATTACHED {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.of[session]; e != nil {
		t.endSessionStreams(session, e, streamEndError(code, message))
	}
}

// streamEndError returns the error that handlers get when the session's activation ends.
func streamEndError(code wire.Code, message string) error {
	switch code {
	case wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED, wire.Code_UNKNOWN_SESSION, wire.Code_SHUTTING_DOWN:
		return wire.Errorf(code, "%s", message)
	}
	return errStreamLost
}

// EndAllStreams ends all streams of the worker: its incarnation is over, or it stops.
func (t *Table) EndAllStreams(code wire.Code, message string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for session, e := range t.of {
		t.endSessionStreams(session, e, streamEndError(code, message))
	}
}

// HasSession reports whether the table has a record of the session: because the session has byte streams, is stopped
// for a move, or had streams that ended while their client was away.
func (t *Table) HasSession(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.of[id] != nil
}

// SessionIDs returns the ids of all sessions of which the table has a record, in no order.
func (t *Table) SessionIDs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := make([]string, 0, len(t.of))
	for id := range t.of {
		ids = append(ids, id)
	}
	return ids
}

// EndIfEpochOver ends a session's streams if their epoch is over in the local
// state machine. It leaves streams that are stopped
// for a move: the move ends or restarts them.
func (t *Table) EndIfEpochOver(id string) {
	t.mu.Lock()
	e := t.of[id]
	t.mu.Unlock()
	if e == nil {
		return
	}
	var why error
	t.cfg.View(func(st *store.Reader) {
		sum, found := st.Session(id)
		switch {
		case found && sum.Epoch > e.epoch:
			why = errStreamLost
		case found || e.first>>store.PositionBits > st.Index():
		case st.Location(id).GetGone() == wire.Code_OTHER_CELL:
			why = errStreamLost
		default:
			why = streamEndError(st.Location(id).GetGone(), "the session has ended")
		}
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if why != nil && t.of[id] == e && e.migration == 0 {
		t.endSessionStreams(id, e, why)
	}
}
