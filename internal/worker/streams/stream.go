package streams

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/bytestream"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// ReconnectTimeout is how long a byte stream waits for its client to
// reconnect. The client library gives up opening a stream well before that.
const ReconnectTimeout = 30 * time.Second

// errStreamMoved is the cause with which the context of a byte stream's handler is cancelled when the session is about
// to move.
var errStreamMoved = wire.Errorf(wire.Code_STREAM_MOVED, "the session is moved to another node, and the stream's handler does not go along")

// Stream is the state of one byte stream at the session's owner. It outlives the client's connections, and the single
// runs of its handler.
type Stream struct {
	t         *Table
	session   string
	key       streamKey
	identity  string // the client's identity
	epoch     uint64
	method    string
	argument  []byte
	resumable bool

	mu             sync.Mutex
	changed        chan struct{} // closed and replaced by notify
	in             bytestream.Receiver
	out            bytestream.Sender
	cookie         []byte        // the cookie that the handler passed to its last Ack
	run            *Run          // the handler's present run
	again          bool          // the handler has run before, here or on another node
	link           Link          // the link to the client; nil while disconnected
	reconnectTimer env.Timer     // removes the stream unless the client reconnects; nil while connected
	commit         *streamCommit // the call of Run.Commit that is waiting, or nil
	commits        uint64        // the number of calls of Run.Commit so far

	// stopping is set during a move, so that the handler is not started. gone is set when the stream has been removed,
	// so that no client can reconnect. ended is set when the handler has returned for good; code and message then hold
	// its result, which is sent after its data.
	stopping, gone, ended bool
	code                  wire.Code
	message               string
}

// notify wakes the goroutines that wait for a change of the stream. st.mu is held.
func (st *Stream) notify() {
	close(st.changed)
	st.changed = make(chan struct{})
}

// startHandler starts a run of the stream's handler on a new goroutine. st.mu is held.
func (st *Stream) startHandler() {
	m := st.t.cfg.App.Method(st.method)
	if m.Kind != handler.MethodStream {
		// The stream came from a node with another release of the application.
		st.finishWithResult(wire.Errorf(wire.Code_UNKNOWN_METHOD, "this server has no stream method %q", st.method))
		return
	}
	r := &Run{st: st, done: make(chan struct{}), cookie: st.cookie, again: st.again}
	r.ctx, r.cancel = context.WithCancelCause(context.Background())
	st.run, st.again, st.resumable = r, true, m.Resumable
	st.t.running.Add(1)
	st.t.cfg.Spawn(func() {
		err := st.t.cfg.App.CallStreamHandler(r)
		st.finishRun(r, err)
	})
}

// finishRun is called when the stream's handler has returned with err. It ends the stream with that result, unless the
// handler is resumable and was stopped for a move. Such a handler runs again: at the target, or here if the move is
// aborted.
func (st *Stream) finishRun(r *Run, err error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	defer close(r.done)
	st.t.running.Add(-1)
	// Replace context.Canceled with the context's cause.
	if cause := context.Cause(r.ctx); cause != nil && errors.Is(err, context.Canceled) {
		err = cause
	}
	stopped := context.Cause(r.ctx) == error(errStreamMoved) && errors.Is(err, errStreamMoved)
	r.cancel(nil)
	st.run = nil
	switch {
	case st.gone:
	case !stopped || !st.resumable:
		st.finishWithResult(err)
	case !st.stopping: // the move was cancelled before the handler had returned
		st.restartHandler()
	}
}

// restartHandler starts the handler again after an aborted move. The new run reads from the last acknowledged offset.
// The client is disconnected, so that it reconnects and sends its bytes again from that offset. st.mu is held.
func (st *Stream) restartHandler() {
	st.disconnectLink(wire.Code_FROZEN, "the stream's handler starts again: retry")
	st.in = bytestream.NewReceiver(st.in.AckedOffset())
	st.startHandler()
}

// finishWithResult finishes the stream with the handler's result, which is sent after its
// data. st.mu is held.
func (st *Stream) finishWithResult(err error) {
	st.ended = true
	if err != nil {
		st.code, st.message = handler.ClassifyError(err)
	}
	st.out.Finish()
	st.sendBufferedData()
}

// sendBufferedData sends the client the bytes that the handler has written and that were not sent yet. It never blocks:
// flow control bounds the unacknowledged bytes, and so the connection's send queue. st.mu is held.
func (st *Stream) sendBufferedData() {
	if st.link == nil {
		return
	}
	for {
		c, ok := st.out.NextChunk()
		if !ok {
			return
		}
		d := &wire.StreamData{Offset: c.Offset, Payload: c.Data, Fin: c.Fin}
		if c.Fin {
			d.Code, d.Message = st.code, st.message
		}
		_ = st.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_StreamData{StreamData: d}})
	}
}

// sendAck acknowledges received bytes if an acknowledgement is due, so that the
// client may drop them. st.mu is held.
func (st *Stream) sendAck() {
	if st.link == nil {
		return
	}
	if to, due := st.in.TakeDueAck(); due {
		_ = st.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_StreamAck{StreamAck: &wire.StreamAck{Offset: to}}})
	}
}

// connectLink makes link the stream's connection to its client, in place of any former connection. It resumes sending
// at the offsets that the client states in the request f, and fails if those offsets are invalid. st.mu is held.
func (st *Stream) connectLink(link Link, f *wire.StreamReq) error {
	if err := st.out.Ack(f.GetRead()); err != nil {
		return err
	}
	if err := st.out.Rewind(f.GetReceived()); err != nil {
		return err
	}
	st.disconnectLink(wire.Code_RETRY, "the client continues on another connection")
	st.stopReconnectTimer()
	st.link = link
	_ = link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_StreamOpened{StreamOpened: &wire.StreamOpened{
		Received: st.in.ExpectedOffset(), Acked: st.in.TakeAck(),
	}}})
	st.sendBufferedData()
	st.requestCommit()
	st.notify()
	return nil
}

// disconnectLink closes the stream's connection to its client, if there is one, with the given code and message. The
// stream remains, and the client may reconnect within ReconnectTimeout. st.mu is held.
func (st *Stream) disconnectLink(code wire.Code, message string) {
	if st.link != nil {
		st.link.Bye(code, message)
		st.link = nil
		st.startReconnectTimer()
		st.notify()
	}
}

// startReconnectTimer starts the timer that removes the stream unless the client
// reconnects. st.mu is held.
func (st *Stream) startReconnectTimer() {
	st.stopReconnectTimer()
	var t env.Timer
	t = st.t.cfg.Clock.AfterFunc(ReconnectTimeout, func() {
		st.mu.Lock()
		late := st.reconnectTimer == t && st.link == nil
		st.mu.Unlock()
		if late {
			st.t.removeStream(st, wire.Errorf(wire.Code_STREAM_LOST, "the client was away for more than %v", ReconnectTimeout))
		}
	})
	st.reconnectTimer = t
}

func (st *Stream) stopReconnectTimer() {
	if st.reconnectTimer != nil {
		st.reconnectTimer.Stop()
		st.reconnectTimer = nil
	}
}

// Serve reads and handles the client's frames until the connection ends or is replaced. Call it with the link that was
// passed to Table.Connect.
func (st *Stream) Serve(link Link) {
	for {
		frame, err := link.Recv()
		if err != nil {
			break
		}
		on, over, why := st.handleFrame(link, frame)
		if over {
			st.t.removeStream(st, why)
		}
		if !on {
			break
		}
	}
	st.handleLinkEnd(link)
}

// handleFrame handles one frame that the client has sent on link. The result on is true if the caller should go on
// reading from link. The result over is true if the caller must remove the stream; the result why is then the error
// that has ended the stream, or nil if the client has received the whole stream.
func (st *Stream) handleFrame(link Link, f *wire.ClientFrame) (on, over bool, why error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.link != link {
		return false, false, nil
	}
	switch k := f.GetKind().(type) {
	case *wire.ClientFrame_StreamData:
		if !st.ended { // once the handler has returned, incoming data is discarded
			d := k.StreamData
			why = st.in.Receive(bytestream.Chunk{Offset: d.GetOffset(), Data: d.GetPayload(), Fin: d.GetFin()})
		}
	case *wire.ClientFrame_StreamAck:
		why = st.out.Ack(k.StreamAck.GetOffset())
		over = k.StreamAck.GetDone() && st.ended && st.out.AckedOffset() == st.out.EndOffset()
	case *wire.ClientFrame_StreamCancel:
		why = wire.Errorf(wire.Code_CANCELLED, "the client cancelled the stream")
	default:
		why = wire.Errorf(wire.Code_BAD_REQUEST, "a byte stream carries data, acknowledgements and cancel")
	}
	over = over || why != nil
	st.notify()
	return !over, over, why
}

// handleLinkEnd forgets a link that has ended, and starts the timer for the
// client's reconnect.
func (st *Stream) handleLinkEnd(link Link) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.link == link {
		st.link = nil
		if !st.gone {
			st.startReconnectTimer()
		}
		st.notify()
	}
}
