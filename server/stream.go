package server

import (
	"context"

	"github.com/baton-cluster/baton/internal/worker/handler"
)

// ServerStream is a [StreamHandler]'s end of its byte stream. One goroutine may read while
// another writes.
type ServerStream struct{ st handler.Stream }

// Context returns a context that ends when the handler must return. Its cause
// ([context.Cause]) is a typed error: STREAM_MOVED, STREAM_LOST, CANCELLED by
// the client, SHUTTING_DOWN, DISPLACED, or the error that ended the session.
func (s *ServerStream) Context() context.Context { return s.st.Context() }

// Session returns the session's id.
func (s *ServerStream) Session() string { return s.st.Session() }

// Identity returns the name that Config.Authorize returned for the client that
// opened the stream.
func (s *ServerStream) Identity() Identity { return Identity{Name: s.st.Fence().Identity} }

// Fence returns the stream's fencing token and idempotency key. Seq is the
// stream's number, which its client uses for no other request.
func (s *ServerStream) Fence() Fence { return Fence(s.st.Fence()) }

// Method returns the method that the stream was opened with.
func (s *ServerStream) Method() string { return s.st.Method() }

// Argument returns the argument that the client passed to OpenStream.
func (s *ServerStream) Argument() []byte { return s.st.Argument() }

// Resumed reports whether another handler served the stream before, here or on another
// node, and returns the cookie of its last Ack.
func (s *ServerStream) Resumed() (cookie []byte, again bool) { return s.st.Resumed() }

// ReadOffset returns how many bytes from the client have been read since the
// stream began. A resumed handler starts at the offset of the last Ack.
func (s *ServerStream) ReadOffset() uint64 { return s.st.ReadOffset() }

// WriteOffset returns how many bytes have been written to the client since the
// stream began. A resumed handler continues after the last byte that was
// written.
func (s *ServerStream) WriteOffset() uint64 { return s.st.WriteOffset() }

// Read reads from the client, and returns io.EOF when the client has closed its
// side. Other errors are the Context's cause, or BAD_REQUEST for a resumable
// handler that keeps reading without calling Ack.
func (s *ServerStream) Read(p []byte) (int, error) { return s.st.Read(p) }

// Write writes to the client, and blocks while the flow-control window is full.
// It returns the number of bytes accepted, which will be delivered even after a
// move.
func (s *ServerStream) Write(p []byte) (int, error) { return s.st.Write(p) }

// SendMessage writes one message, which the client reads with RecvMessage. If it returns an
// error, nothing of the message was written.
func (s *ServerStream) SendMessage(message []byte) error { return s.st.SendMessage(message) }

// RecvMessage reads one message that the client sent with SendMessage.
func (s *ServerStream) RecvMessage() ([]byte, error) { return s.st.RecvMessage() }

// Ack reports that the bytes before offset to have been processed, and stores
// cookie, of at most 4 KiB, for the handler that continues there after a move.
// The client can send at most one flow-control window beyond that offset.
// Errors are BAD_REQUEST if to exceeds ReadOffset, VALUE_TOO_LARGE, or the
// Context's cause if the stream has ended. A last Ack still takes effect while
// the session is about to move.
func (s *ServerStream) Ack(to uint64, cookie []byte) error { return s.st.Ack(to, cookie) }

// Commit runs fn on the session's state, in order with the session's calls, and
// commits its writes, once, and only while this node owns the session. fn must
// be quick and must not keep tx. It may run several times; the last run counts.
// Commit returns nil when the writes are committed. After an error from fn, or
// a refusal such as STATE_TOO_LARGE, nothing was changed.
//
// If the Context ends before the outcome is known, Commit returns its cause,
// and the change either was made or never will be. To continue safely, record
// the stream's progress in the state, and let the next handler read it with
// Commit first.
func (s *ServerStream) Commit(fn func(*Tx) error) error {
	return s.st.Commit(func(tx *handler.Tx) error { return fn(&Tx{tx: tx}) })
}
