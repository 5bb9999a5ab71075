package baton

import "github.com/baton-cluster/baton/internal/client"

// Stream is a client's end of a byte stream; see [Session.OpenStream]. One goroutine may read while
// another writes. Close and ID may be called from any goroutine.
type Stream struct{ b *client.ByteStream }

// ID returns the stream's number within this client instance.
func (s *Stream) ID() uint64 { return s.b.ID() }

// Read reads the handler's output. After the last byte it returns io.EOF, or the handler's error.
// [ErrStreamLost] and [ErrStreamMoved] mean that the stream could not follow its session.
func (s *Stream) Read(p []byte) (int, error) { return s.b.Read(p) }

// Write sends p to the handler. It blocks while 256 KiB are unacknowledged. It fails with
// [CodeStreamEnded] if the handler has returned; Read then returns the handler's result.
func (s *Stream) Write(p []byte) (int, error) { return s.b.Write(p) }

// SendMessage writes one message for the handler's RecvMessage.
func (s *Stream) SendMessage(m []byte) error { return s.b.SendMessage(m) }

// RecvMessage reads one message that the handler sent with SendMessage. It
// returns the errors of Read, or io.ErrUnexpectedEOF if the stream ends within
// a message.
func (s *Stream) RecvMessage() ([]byte, error) { return s.b.RecvMessage() }

// CloseWrite ends the client's direction: the handler reads io.EOF.
func (s *Stream) CloseWrite() error { return s.b.CloseWrite() }

// Close ends the stream and cancels its handler. To let the handler finish, first call CloseWrite
// and read to the end. Close may be called more than once.
func (s *Stream) Close() error { return s.b.Close() }
