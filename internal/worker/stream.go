package worker

import (
	"crypto/subtle"
	"io"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/streams"
)

// serveStream serves a client's QUIC stream that carries a byte stream: a flow of bytes between the client and a
// handler, beside its calls. It relays the stream to another node if the client asks for that.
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
	st.Serve(link)
}

// authenticateAndConnectStream finds or begins the byte stream of an attached client. A
// client without the attachment's token learns nothing, not even whether the session is
// here.
func (w *Worker) authenticateAndConnectStream(link Link, f *wire.StreamReq) (*streams.Stream, error) {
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
		return nil, streams.ErrFrozen
	}
	return w.streams.Connect(link, f, streams.Attachment{
		Epoch:    s.act.epoch,
		First:    s.act.first,
		Since:    s.act.streamsSince,
		Shared:   s.act.isShared(),
		Identity: s.act.clientIdentity(q.att.name),
	})
}

// newStreamToken returns a random token for an attachment's byte streams. If
// the random source fails it returns nil, and no stream can be opened.
func (w *Worker) newStreamToken() []byte {
	b := make([]byte, wire.StreamTokenBytes)
	if _, err := io.ReadFull(w.cfg.Rand, b); err != nil {
		return nil
	}
	return b
}

// reportStreamCommit passes the outcome of a request to the handler of a byte stream, if that handler has asked for the
// request in order to commit a change. It does so even if the activation has ended. Otherwise the handler would not
// learn that its change was committed, and might repeat it.
func (s *session) reportStreamCommit(r *request, res *wire.Result, err error) {
	if r.method != wire.StreamCommitMethod || r.cancel {
		return
	}
	code, text := res.GetReply().GetCode(), res.GetReply().GetMessage()
	switch wire.CodeOf(err) {
	case wire.Code_OK:
	case wire.Code_OVERLOADED, wire.Code_SHUTTING_DOWN, wire.Code_MOVED:
		return // no outcome yet: the client sends the commit again, or the byte stream ends
	default:
		code, text = wire.CodeOf(err), errorMessage(err)
	}
	s.w.streams.DeliverCommit(s.id, string(r.client), r.payload, code, text)
}
