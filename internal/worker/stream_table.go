package worker

import (
	"crypto/subtle"
	"io"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// streamsMax bounds the byte stream handlers that a node runs at once. With one
// flow-control window in each direction and another in the send queue, they use
// at most 3 GiB.
const streamsMax = 4096

// streams are the byte streams of the sessions that this worker owns. Like live
// state they outlive activations, and they follow ownership: they are lost when
// their epoch ends, unless a move carries them.
//
// Lock order: session.mu, streams.mu, stream.mu.
type streams struct {
	w       *Worker
	running atomic.Int64 // number of stream handlers that have not returned

	mu sync.Mutex
	of map[string]*sessionStreams
}

type sessionStreams struct {
	epoch, first uint64 // first: log position at which the epoch was first seen here
	// migration, while not 0, has stopped all handlers; none may start.
	migration uint64
	byKey     map[streamKey]*stream
	// lost holds, by client, the highest number of a stream that the server
	// ended. The client may still try to open that stream, if it never received
	// the confirmation.
	lost map[string]uint64
}

// lostMax bounds the clients of a session whose lost streams are remembered. A
// session has more only if clients keep displacing each other.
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

// streamKey is the client instance and its number for the stream.
type streamKey struct {
	client string
	id     uint64
}

// serveStream serves one QUIC stream of a byte stream.
func (w *Worker) serveStream(link Link, f *wire.StreamReq) {
	if err := checkIDs(f.GetSession(), f.GetInstance()); err != nil {
		endWithError(link, err)
		return
	}
	if f.GetRelay() && f.GetRelayTo() != w.cfg.ID {
		w.relays.relayStream(link, &wire.ClientFrame{Kind: &wire.ClientFrame_Stream{Stream: f}}, w.nodeInfo(f.GetRelayTo()))
		return
	}
	if w.refuseIfUnavailable(link) {
		return
	}
	st, err := w.authenticateAndConnectStream(link, f)
	if err != nil {
		endWithError(link, err)
		return
	}
	for {
		frame, err := link.Recv()
		if err != nil {
			break
		}
		on, over, why := st.handleFrame(link, frame)
		if over {
			w.streams.removeStream(st, why)
		}
		if !on {
			break
		}
	}
	st.handleLinkEnd(link)
}

// authenticateAndConnectStream finds or begins the byte stream of an attached client. A
// client without the attachment's token learns nothing, not even whether the session is
// here.
func (w *Worker) authenticateAndConnectStream(link Link, f *wire.StreamReq) (*stream, error) {
	stranger := wire.Errorf(wire.Code_NOT_ATTACHED, "no client is attached here with this token: attach to the session's owner first")
	s := w.findSession(f.GetSession())
	if s == nil {
		return nil, stranger
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[string(f.GetInstance())]
	switch {
	case q == nil || s.act == nil || len(f.GetToken()) != wire.StreamTokenBytes,
		subtle.ConstantTimeCompare(q.att.streamToken, f.GetToken()) != 1:
		return nil, stranger
	case s.freeze != nil:
		return nil, errStreamFrozen
	}
	return w.streams.connectOrStartStream(s, link, f)
}

var errStreamFrozen = wire.Errorf(wire.Code_FROZEN, "the session is moving: retry")

// newStreamToken returns a random token for an attachment's byte streams. If
// the random source fails it returns nil, and no stream can be opened.
func (w *Worker) newStreamToken() []byte {
	b := make([]byte, wire.StreamTokenBytes)
	if _, err := io.ReadFull(w.cfg.Rand, b); err != nil {
		return nil
	}
	return b
}

// connectOrStartStream connects a client's link to its stream, and starts a new stream. The
// session's mutex is held.
func (t *streams) connectOrStartStream(s *session, link Link, f *wire.StreamReq) (*stream, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.enterEpoch(s.id, s.act.epoch, s.act.first)
	switch {
	case e == nil:
		return nil, wire.Errorf(wire.Code_RETRY, "the session begins a later epoch here: retry")
	case e.migration != 0:
		return nil, errStreamFrozen
	}
	key := streamKey{string(f.GetInstance()), f.GetStream()}
	st := e.byKey[key]
	fresh := st == nil
	if fresh {
		if err := t.checkCanStart(e, s.act, f); err != nil {
			t.removeIfEmpty(s.id, e)
			return nil, err
		}
		st = t.newStream(s.id, e, key, s.act.clientIdentity(key.client))
		st.method, st.argument = f.GetMethod(), f.GetArgument()
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if err := st.connectLink(link, f); err != nil {
		t.removeIfEmpty(s.id, e)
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
// have started in an earlier epoch. Epochs from streamsSince on are safe: a
// move would have carried the stream here.
func (t *streams) checkCanStart(e *sessionStreams, act *activation, f *wire.StreamReq) error {
	client := string(f.GetInstance())
	switch {
	case f.GetOpened() || f.GetBorn() < act.streamsSince || f.GetBorn() > e.epoch || f.GetStream() <= e.lost[client]:
		return wire.Errorf(wire.Code_STREAM_LOST, "the stream has ended, or its node has failed and the progress of its handler is unknown: open another stream")
	case t.w.app.Method(f.GetMethod()).Kind != MethodStream:
		return wire.Errorf(wire.Code_UNKNOWN_METHOD, "this server has no stream method %q", f.GetMethod())
	case len(e.byKey) >= wire.StreamsPerSessionMax:
		return wire.Errorf(wire.Code_TOO_MANY, "a session has at most %d byte streams at once: end some first", wire.StreamsPerSessionMax)
	case act.isShared() && e.countUserStreams(client, act.clientIdentity(client)) >= wire.StreamsPerMemberMax:
		return wire.Errorf(wire.Code_TOO_MANY, "a user has at most %d byte streams in a shared session: end some first", wire.StreamsPerMemberMax)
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

func (t *streams) newStream(session string, e *sessionStreams, key streamKey, identity string) *stream {
	return &stream{t: t, session: session, key: key, identity: identity, epoch: e.epoch, changed: newBroadcast()}
}

// enterEpoch returns the session's streams of an epoch, and ends the streams of
// earlier epochs. It returns nil if the epoch is over. t.mu is held.
func (t *streams) enterEpoch(session string, epoch, first uint64) *sessionStreams {
	e := t.of[session]
	switch {
	case e != nil && e.epoch == epoch:
		return e
	case e != nil && e.epoch > epoch:
		return nil
	case e != nil:
		t.endSessionStreams(session, e, errStreamLost)
	}
	e = &sessionStreams{epoch: epoch, first: first, byKey: make(map[streamKey]*stream)}
	t.of[session] = e
	return e
}

// removeIfEmpty deletes a session's record if it has no streams, no lost
// streams and no move. t.mu is held.
func (t *streams) removeIfEmpty(session string, e *sessionStreams) {
	if t.of[session] == e && len(e.byKey) == 0 && len(e.lost) == 0 && e.migration == 0 {
		delete(t.of, session)
	}
}

// removeStream ends a stream permanently; why is nil when everything was delivered.
func (t *streams) removeStream(st *stream, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.of[st.session]; e != nil && e.byKey[st.key] == st {
		if delete(e.byKey, st.key); wire.CodeOf(why) == wire.Code_STREAM_LOST {
			e.markLost(st.key)
		}
		t.removeIfEmpty(st.session, e)
	}
	st.terminate(why)
}

// terminate notifies handler and client that the stream is over.
func (st *stream) terminate(why error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.gone = true
	st.stopReconnectTimer()
	if st.run != nil {
		st.run.cancel(why)
	}
	if st.link != nil {
		if why == nil {
			st.link.Bye(wire.Code_OK, "")
		} else {
			endWithError(st.link, why)
		}
		st.link = nil
	}
	st.changed.wakeAll()
}

var errStreamLost = wire.Errorf(wire.Code_STREAM_LOST, "the session has another owner, and the stream did not come along")

// endSessionStreams ends all streams of a session. t.mu is held.
func (t *streams) endSessionStreams(session string, e *sessionStreams, why error) {
	if t.of[session] == e {
		delete(t.of, session)
	}
	for _, st := range e.byKey {
		st.terminate(why)
	}
}

// endEarlierEpochs starts an epoch of a session, and ends the streams of earlier epochs.
func (t *streams) endEarlierEpochs(session string, epoch uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.of[session]; e != nil && e.epoch < epoch {
		t.endSessionStreams(session, e, errStreamLost)
	}
}

// disconnectLinks ends the links of a client's streams, or of all streams if client is "".
// The clients may reconnect.
func (t *streams) disconnectLinks(session, client string, code wire.Code, message string) {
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

// endClientStreams ends the streams of a client that has detached, or that was
// displaced and may not know it yet.
func (t *streams) endClientStreams(session, client string, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.of[session]
	if e == nil {
		return
	}
	for key, st := range e.byKey {
		if key.client == client {
			if delete(e.byKey, key); wire.CodeOf(why) == wire.Code_DISPLACED {
				e.markLost(key)
			}
			st.terminate(why)
		}
	}
	t.removeIfEmpty(session, e)
}

// handleDeactivation ends a session's streams when its activation ends. After
// NOT_ATTACHED they stay: the epoch is still this worker's, and the client may
// reconnect.
func (t *streams) handleDeactivation(session string, code wire.Code, message string) {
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

// endAllStreams ends all streams of the worker: its incarnation is over, or it stops.
func (t *streams) endAllStreams(code wire.Code, message string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for session, e := range t.of {
		t.endSessionStreams(session, e, streamEndError(code, message))
	}
}

// hasSession reports whether the table has streams of a session, or a record of lost streams.
func (t *streams) hasSession(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.of[id] != nil
}

func (t *streams) sessionIDs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := make([]string, 0, len(t.of))
	for id := range t.of {
		ids = append(ids, id)
	}
	return ids
}

// endIfEpochOver ends a session's streams if their epoch is over in the local
// state machine (see deactivateIfEpochOver). It leaves streams that are stopped
// for a move: the move ends or restarts them.
func (t *streams) endIfEpochOver(id string, view func(func(*store.Store))) {
	t.mu.Lock()
	e := t.of[id]
	t.mu.Unlock()
	if e == nil {
		return
	}
	var why error
	view(func(st *store.Store) {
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
