package streams

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/bytestream"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// This file carries a session's byte streams through a planned move. Before the session is frozen, its stream handlers
// are cancelled. Each may acknowledge a last time, and leave a cookie: a few bytes of its own for its next run. The
// unacknowledged bytes of each stream travel to the target with the connection state. The handlers are started again at
// the target, or here if the move is aborted. The clients reconnect, and both sides exchange their offsets.

// StopHandlers prepares a session's byte streams for a move. It cancels their handlers, waits up to handler.FreezeGrace
// for the handlers to return, and disconnects their clients. After an error the caller has nothing to undo: the
// handlers have been restarted, or this call has not stopped them.
func (t *Table) StopHandlers(m *wire.Migration) error {
	t.mu.Lock()
	e := t.enterEpoch(m.GetSession(), m.GetSourceEpoch(), m.GetId())
	switch {
	case e == nil:
		t.mu.Unlock()
		return wire.Errorf(wire.Code_STALE_EPOCH, "the session is in a later epoch here")
	case e.migration != 0:
		t.mu.Unlock()
		return wire.Errorf(wire.Code_FROZEN, "the session's streams are stopped for migration %d", e.migration)
	}
	e.migration = m.GetId()
	var ends []chan struct{}
	for _, st := range e.byKey {
		if done := st.stopHandler(); done != nil {
			ends = append(ends, done)
		}
	}
	t.mu.Unlock()
	if err := t.awaitHandlers(ends); err != nil {
		t.RestartHandlers(m)
		return err
	}
	t.DisconnectLinks(m.GetSession(), "", wire.Code_FROZEN, "the session is moving: retry")
	return nil
}

// stopHandler cancels the handler's context. It returns a channel that is closed when
// the handler has returned, nil if none runs.
func (st *Stream) stopHandler() chan struct{} {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.stopping = true
	if st.run == nil {
		return nil
	}
	st.run.cancel(errStreamMoved)
	return st.run.done
}

func (t *Table) awaitHandlers(ends []chan struct{}) error {
	if len(ends) == 0 {
		return nil
	}
	late := make(chan struct{})
	defer t.cfg.Clock.AfterFunc(handler.FreezeGrace, func() { close(late) }).Stop()
	for _, end := range ends {
		select {
		case <-end:
		case <-late:
			return wire.Errorf(wire.Code_OVERLOADED, "a byte stream's handler held up the move for more than %v", handler.FreezeGrace)
		case <-t.ctx.Done():
			return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
		}
	}
	return nil
}

// RestartHandlers starts the handlers again after an aborted move. It then checks
// whether the session's epoch ended while they were stopped.
func (t *Table) RestartHandlers(m *wire.Migration) {
	defer t.EndIfEpochOver(m.GetSession())
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.of[m.GetSession()]
	if e == nil || e.migration != m.GetId() {
		return
	}
	e.migration = 0
	for _, st := range e.byKey {
		st.mu.Lock()
		st.stopping = false
		if st.run == nil && !st.ended && !st.gone {
			st.restartHandler()
		}
		st.mu.Unlock()
	}
	t.removeIfEmpty(m.GetSession(), e)
}

// DropMovedStreams drops a session's streams after another worker has taken them over in
// a move. The clients were already redirected.
func (t *Table) DropMovedStreams(session string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.of[session]; e != nil {
		t.endSessionStreams(session, e, ErrFrozen)
	}
}

// CaptureStates adds the state of the session's byte streams to cs, which the move sends to the target: offsets,
// unacknowledged bytes and the handlers' cookies. StopHandlers must have succeeded for this migration.
func (t *Table) CaptureStates(m *wire.Migration, cs *wire.ConnectionState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.of[m.GetSession()]
	if e == nil || e.migration != m.GetId() {
		cs.StreamsSince = 0 // the streams ended after they were stopped, so the move carries none
		return
	}
	if len(e.lost) > 0 {
		// The snapshot does not list lost streams, so the target must not start any stream
		// of an earlier epoch.
		cs.StreamsSince = 0
	}
	var states []*wire.StreamState
	for _, st := range e.byKey {
		st.mu.Lock()
		states = append(states, &wire.StreamState{
			Client: []byte(st.key.client), Stream: st.key.id, Method: st.method, Argument: st.argument,
			Acked: st.in.AckedOffset(), Cookie: st.cookie, Sent: st.out.AckedOffset(), Unread: slices.Clone(st.out.UnackedBytes()),
			Ended: st.ended, Code: st.code, Message: st.message,
		})
		st.mu.Unlock()
	}
	slices.SortFunc(states, func(a, b *wire.StreamState) int {
		return cmp.Or(slices.Compare(a.GetClient(), b.GetClient()), cmp.Compare(a.GetStream(), b.GetStream()))
	})
	cs.Streams = states
}

// InstallMovedStreams recreates at the target of a move the byte streams that the source has captured, and starts their
// handlers. Call it with the pivot's result before the session is served. If the next move has already begun, the
// handlers are not started.
func (t *Table) InstallMovedStreams(res *wire.Result, states []*wire.StreamState) {
	row := res.GetRow()
	inc := row.GetOwner().GetIncarnation()
	if inc != t.cfg.Incarnation() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.enterEpoch(row.GetId(), row.GetEpoch(), res.GetPosition())
	if e == nil {
		return
	}
	for _, s := range states {
		key := streamKey{string(s.GetClient()), s.GetStream()}
		if e.byKey[key] != nil {
			continue // the stream was installed already: the pivot's result is a duplicate
		}
		st := t.newStream(row.GetId(), e, key, IdentityOf(row, key.client))
		e.byKey[key] = st
		st.mu.Lock()
		st.method, st.argument, st.cookie = s.GetMethod(), s.GetArgument(), s.GetCookie()
		st.ended, st.code, st.message = s.GetEnded(), s.GetCode(), s.GetMessage()
		st.in = bytestream.NewReceiver(s.GetAcked())
		st.out = bytestream.NewSender(s.GetSent(), s.GetUnread(), s.GetEnded())
		st.resumable, st.again, st.stopping = true, true, e.migration != 0
		st.startReconnectTimer()
		if !st.ended && !st.stopping {
			st.startHandler()
		}
		st.mu.Unlock()
	}
	t.removeIfEmpty(row.GetId(), e)
	if inc != t.cfg.Incarnation() || t.ctx.Err() != nil {
		t.endSessionStreams(row.GetId(), e, errStreamLost)
	}
}

// IdentityOf returns the authenticated identity that the session's row records for a client instance, or "" if the row
// lacks that client.
func IdentityOf(row *wire.SessionRow, client string) string {
	for _, c := range row.GetClients() {
		if string(c.GetClient()) == client {
			return c.GetIdentity()
		}
	}
	return ""
}
