package memnet

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/rpcnet"
)

// conn is one end of a connection. It implements rpcnet.MuxConn.
type conn struct {
	peer      *conn
	remote    net.Addr
	alpn      string
	ctx       context.Context // its cause is the error of all operations
	cancel    context.CancelCauseFunc
	serverCtx context.Context // ends when the listener is closed
	streams   chan *stream    // that the peer has opened
	complete  chan struct{}   // closed: there is no handshake
	packets   atomic.Uint64
}

// acceptQueue bounds the streams that wait for AcceptStream.
const acceptQueue = 1024

func newConn(remote net.Addr, alpn string) *conn {
	c := &conn{remote: remote, alpn: alpn, streams: make(chan *stream, acceptQueue), complete: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	close(c.complete)
	return c
}

// end closes both ends, each with its error.
func (c *conn) end(local, remote error) {
	c.cancel(local)
	c.peer.cancel(remote)
}

// err returns why the connection has ended, or nil. It sees a closed listener without delay, so
// that a disconnected node sends nothing more.
func (c *conn) err() error {
	if c.ctx.Err() == nil && c.serverCtx.Err() != nil {
		return &quic.IdleTimeoutError{}
	}
	return context.Cause(c.ctx)
}

func (c *conn) OpenStream() (rpcnet.MuxStream, error) {
	if err := c.err(); err != nil {
		return nil, err
	}
	out, in := newPipe(), newPipe()
	select {
	case c.peer.streams <- &stream{conn: c.peer, in: out, out: in}:
		return &stream{conn: c, in: in, out: out}, nil
	default:
		return nil, &quic.StreamLimitReachedError{}
	}
}

func (c *conn) AcceptStream(ctx context.Context) (rpcnet.MuxStream, error) {
	select {
	case s := <-c.streams:
		return s, nil
	case <-c.ctx.Done():
		return nil, c.err()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *conn) CloseWithError(code quic.ApplicationErrorCode, why string) error {
	if c.err() == nil {
		c.end(
			&quic.ApplicationError{ErrorCode: code, ErrorMessage: why},
			&quic.ApplicationError{Remote: true, ErrorCode: code, ErrorMessage: why},
		)
	}
	return nil
}

func (c *conn) Context() context.Context             { return c.ctx }
func (c *conn) HandshakeComplete() <-chan struct{}   { return c.complete }
func (c *conn) AwaitHandshake(context.Context) error { return c.err() }
func (c *conn) RemoteAddr() net.Addr                 { return c.remote }

func (c *conn) ConnectionState() quic.ConnectionState {
	return quic.ConnectionState{TLS: tls.ConnectionState{Version: tls.VersionTLS13, HandshakeComplete: true, NegotiatedProtocol: c.alpn}}
}

// ConnectionStats counts a packet for each call, and gives it another round trip, because clients conclude
// from acknowledgements that a slow node is alive.
func (c *conn) ConnectionStats() quic.ConnectionStats {
	n := c.packets.Add(1)
	return quic.ConnectionStats{PacketsReceived: n, LatestRTT: time.Duration(n)}
}

// pipe is one direction of a stream. Its buffer has no bound.
type pipe struct {
	mu       sync.Mutex
	data     []byte
	readErr  error // returned when data is empty
	writeErr error
	expired  bool          // the read deadline has passed
	changed  chan struct{} // wakes the reader
}

func newPipe() *pipe { return &pipe{changed: make(chan struct{}, 1)} }

// update runs f under the pipe's mutex, and wakes the reader.
func (p *pipe) update(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// reset drops the buffered bytes, and fails both sides with a stream error.
func (p *pipe) reset(code quic.StreamErrorCode, byReader bool) {
	p.update(func() {
		if _, done := p.readErr.(*quic.StreamError); !done {
			p.data = nil
			p.readErr, p.writeErr = &quic.StreamError{
				ErrorCode: code,
				Remote:    !byReader,
			}, &quic.StreamError{
				ErrorCode: code,
				Remote:    byReader,
			}
		}
	})
}

// tryRead is Read without waiting: it returns 0 and nil if there is nothing to read.
func (p *pipe) tryRead(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.expired:
		return 0, os.ErrDeadlineExceeded
	case len(p.data) == 0:
		return 0, p.readErr
	}
	n := copy(b, p.data)
	p.data = p.data[n:]
	return n, nil
}

// stream is one end of a stream. It implements rpcnet.MuxStream.
type stream struct {
	conn    *conn
	in, out *pipe
}

func (s *stream) Read(b []byte) (int, error) {
	for {
		if n, err := s.in.tryRead(b); n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		select {
		case <-s.in.changed:
		case <-s.conn.ctx.Done():
			return 0, s.conn.err()
		}
	}
}

func (s *stream) Write(b []byte) (int, error) {
	if err := s.TryWriteAll(b); err != nil {
		return 0, err
	}
	return len(b), nil
}

func (s *stream) TryWriteAll(b []byte) error {
	err := s.conn.err()
	if err == nil {
		s.out.update(func() {
			if err = s.out.writeErr; err == nil {
				s.out.data = append(s.out.data, b...)
			}
		})
	}
	return err
}

func (s *stream) Close() error {
	if s.conn.err() == nil {
		s.out.update(func() {
			if s.out.writeErr == nil {
				s.out.readErr, s.out.writeErr = io.EOF, io.ErrClosedPipe
			}
		})
	}
	return nil
}

func (s *stream) CancelRead(code quic.StreamErrorCode)  { s.in.reset(code, true) }
func (s *stream) CancelWrite(code quic.StreamErrorCode) { s.out.reset(code, false) }

// SetReadDeadline supports the two deadlines that rpcnet uses: none, and a time in the past.
func (s *stream) SetReadDeadline(t time.Time) error {
	s.in.update(func() { s.in.expired = !t.IsZero() })
	return nil
}
