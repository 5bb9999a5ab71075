package streams

import (
	"bytes"
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/bytestream"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// Run is one run of a handler on a byte stream. Read is for one goroutine
// at a time, and so is Write.
type Run struct {
	st     *Stream
	ctx    context.Context
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the handler has returned
	cookie []byte
	again  bool
}

// Context ends when the handler must return. Its cause (context.Cause) is a
// typed error: STREAM_MOVED, STREAM_LOST, CANCELLED by the client,
// SHUTTING_DOWN, DISPLACED, or the error that ended the session.
func (r *Run) Context() context.Context { return r.ctx }

// Session is the session's id.
func (r *Run) Session() string { return r.st.session }

// Fence returns the fencing token and the idempotency key that the handler passes to other systems. The epoch rises
// with each owner. Seq is the stream's number, which is unique for its client.
func (r *Run) Fence() handler.Fence {
	return handler.Fence{Session: r.st.session, Epoch: r.st.epoch, Client: r.st.key.client, Seq: r.st.key.id, Identity: r.st.identity}
}

// Method is the method that the stream was opened with.
func (r *Run) Method() string { return r.st.method }

// Argument returns the argument that the client opened the stream with.
func (r *Run) Argument() []byte { return bytes.Clone(r.st.argument) }

// Resumed reports whether the stream's handler has run before, at this node or at the source of a move. It also returns
// the cookie that the earlier run passed to its last Ack.
func (r *Run) Resumed() (cookie []byte, again bool) { return bytes.Clone(r.cookie), r.again }

// ReadOffset is how many bytes from the client have been read since the stream
// began: a resumed run begins at the acknowledged offset.
func (r *Run) ReadOffset() uint64 {
	r.st.mu.Lock()
	defer r.st.mu.Unlock()
	return r.st.in.ReadOffset()
}

// WriteOffset is how many bytes have been written to the client since the
// stream began. A resumed run continues after the last byte that the previous
// run wrote; bytes in flight are delivered.
func (r *Run) WriteOffset() uint64 {
	r.st.mu.Lock()
	defer r.st.mu.Unlock()
	return r.st.out.EndOffset()
}

// Read reads from the client, and returns io.EOF when the client has closed its
// side. Other errors are the Context's cause, or BAD_REQUEST for a resumable
// handler that keeps reading without calling Ack.
func (r *Run) Read(p []byte) (n int, err error) {
	err = r.retryUntilDone(func(st *Stream) (done bool, err error) {
		if !st.in.Readable() && len(p) > 0 {
			return false, nil
		}
		n, err = st.in.Read(p)
		if !st.resumable {
			_ = st.in.Ack(st.in.ReadOffset())
			st.sendAck()
		}
		return true, err
	})
	return n, err
}

// Write writes to the client, and blocks while the client is a whole window
// behind. It returns how many bytes it accepted; these will be delivered, also
// across a move.
func (r *Run) Write(p []byte) (n int, err error) {
	err = r.retryUntilDone(func(st *Stream) (bool, error) {
		n += st.out.Write(p[n:])
		st.sendBufferedData()
		return n == len(p), nil
	})
	return n, err
}

// SendMessage writes one message, at most bytestream.MessageBytesMax bytes, as a whole:
// where an error is returned, nothing of it was written. RecvMessage at the client
// reads it.
func (r *Run) SendMessage(m []byte) error {
	b, err := bytestream.AppendMessage(nil, m)
	if err != nil {
		return err
	}
	return r.retryUntilDone(func(st *Stream) (bool, error) {
		if st.out.WritableBytes() < len(b) {
			return false, nil
		}
		st.out.Write(b)
		st.sendBufferedData()
		return true, nil
	})
}

// RecvMessage reads one message that the client sent with SendMessage. Call Ack
// once the message is processed.
func (r *Run) RecvMessage() ([]byte, error) { return bytestream.ReadMessage(r) }

// Ack acknowledges the client's bytes below the given offset. After a move, the handler's next run reads from that
// offset, and gets the cookie: up to wire.StreamCookieBytesMax bytes of the handler's own state. The client can send at
// most bytestream.WindowBytes beyond the acknowledged offset, so acknowledge at least that often.
//
// Ack fails with BAD_REQUEST for an offset beyond ReadOffset, with VALUE_TOO_LARGE, or with the Context's cause if the
// stream has ended. It still succeeds after the Context has ended with STREAM_MOVED, so a handler can record its
// position before it returns.
func (r *Run) Ack(to uint64, cookie []byte) error {
	if len(cookie) > wire.StreamCookieBytesMax {
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "a cookie has at most %d bytes, this one %d", wire.StreamCookieBytesMax, len(cookie))
	}
	st := r.st
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.run != r || st.gone {
		return r.stopCause()
	}
	if err := st.in.Ack(to); err != nil {
		return err
	}
	st.cookie = bytes.Clone(cookie)
	st.sendAck()
	return nil
}

// retryUntilDone calls the callback step under the stream's mutex, at once and after each change of the stream, until
// step reports that it is done. It returns the error of step, or the reason why the handler must return if that comes
// first.
func (r *Run) retryUntilDone(step func(*Stream) (done bool, err error)) error {
	st := r.st
	for {
		st.mu.Lock()
		if st.run != r || r.ctx.Err() != nil {
			st.mu.Unlock()
			return r.stopCause()
		}
		done, err := step(st)
		changed := st.changed
		st.mu.Unlock()
		if done {
			return err
		}
		select {
		case <-changed:
		case <-r.ctx.Done():
		}
	}
}

// stopCause returns the reason why the handler must return.
func (r *Run) stopCause() error {
	if err := context.Cause(r.ctx); err != nil {
		return err
	}
	return wire.Errorf(wire.Code_STREAM_ENDED, "the handler has returned")
}
