package web

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/rpcnet"
)

const (
	// Subprotocol is what a WebSocket client offers. It may offer bearer.TOKEN beside
	// it: so the token stands in a header, not in a URL, which would be logged.
	Subprotocol = "baton.1"
	// partBytesMax bounds the messages that a node sends.
	partBytesMax = 16 << 10
	// bufferBytes is for each direction. Larger messages pass the buffers by.
	bufferBytes = 512
	// messageBufferBytes is how much of a message is received at a time.
	messageBufferBytes = 4 << 10
	frameHeaderBytes   = 4 // of a message that fits a buffer
	controlFrame       = 8 // in the first byte of a frame: it is a ping, pong or close
	// restTime is how long the rest of a message may take that comes while the stream ends.
	restTime = 2 * time.Second
)

var messageBuffers = sync.Pool{New: func() any { return new([messageBufferBytes]byte) }}

// serveWebSocket begins to serve one WebSocket, which is a connection of one stream. The
// messages of the client, joined, are the stream's bytes. It returns at once, so that
// nothing of the HTTP request stays in memory.
func (g *Gateway) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	if !r.ProtoAtLeast(1, 1) || r.Header.Get("Upgrade") == "" {
		g.warn(r, "a page cannot connect: the proxy before this node must speak HTTP/1.1 to it and pass on the headers Upgrade and Connection")
	}
	w.Header().Set("Connection", "close") // after a refusal: new connections are paced
	h := &hijacker{ResponseWriter: w}
	ws, err := websocket.Accept(h, r, &websocket.AcceptOptions{
		Subprotocols: []string{Subprotocol}, InsecureSkipVerify: true, // the origin was checked
	})
	if err != nil {
		return // the client has its answer
	}
	ws.SetReadLimit(-1) // a message is received in pieces, and may hold many frames
	ctx, cancel := context.WithCancel(context.Background())
	c := &wsConn{ctx: ctx, cancel: cancel, remote: remoteAddr(r.RemoteAddr)}
	if r.TLS != nil {
		c.tls = *r.TLS
	}
	c.tls.NegotiatedProtocol = "websocket"
	st := &wsStream{ws: ws, tcp: h.conn, socket: socketOf(h.conn), in: h.in, out: h.out, conn: c, workers: &g.workers}
	st.socket.upgrade()
	st.changed.L = &st.mu
	// The WebSocket itself gets no context, because it would register a function for each message.
	context.AfterFunc(ctx, func() {
		_ = st.tcp.Close()
		st.wake()
	})
	g.workers.Go(func() {
		g.server.ServeStream(c, st, heartbeat)
		cancel()
		_ = ws.CloseNow()
	})
}

// hijacker hands a connection over with smaller buffers than the HTTP server's, because it
// keeps them as long as it lives.
type hijacker struct {
	http.ResponseWriter
	conn net.Conn
	in   *bufio.Reader // from conn
	out  *frameWriter  // to conn
}

func (w *hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, large, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	w.conn, w.out = c, &frameWriter{conn: c}
	early, err := large.Peek(large.Reader.Buffered()) // what the client sent with its request
	if err != nil {
		return nil, nil, err
	}
	from := io.Reader(c)
	if len(early) > 0 {
		from = io.MultiReader(bytes.NewReader(bytes.Clone(early)), c)
	}
	w.in = bufio.NewReaderSize(from, max(bufferBytes, len(early)))
	_, err = w.in.Peek(len(early)) // the caller keeps what the buffer has
	return c, bufio.NewReadWriter(w.in, bufio.NewWriterSize(w.out, bufferBytes)), err
}

// socketOf returns what a connection of the gateway's listener writes to.
func socketOf(c net.Conn) *socket {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	return c.(*socket)
}

func remoteAddr(s string) net.Addr {
	a, err := net.ResolveTCPAddr("tcp", s) // an address, not a name
	if err != nil {
		return &net.TCPAddr{}
	}
	return a
}

// wsConn is a WebSocket as rpcnet.Server wants a connection.
type wsConn struct {
	ctx    context.Context // ends with the WebSocket
	cancel context.CancelFunc
	remote net.Addr
	tls    tls.ConnectionState
}

func (c *wsConn) OpenStream() (rpcnet.MuxStream, error)                  { return nil, net.ErrClosed }
func (c *wsConn) AcceptStream(context.Context) (rpcnet.MuxStream, error) { return nil, net.ErrClosed }

func (c *wsConn) CloseWithError(quic.ApplicationErrorCode, string) error {
	c.cancel()
	return nil
}

func (c *wsConn) Context() context.Context           { return c.ctx }
func (c *wsConn) HandshakeComplete() <-chan struct{} { return complete }
func (c *wsConn) Settle(context.Context) error       { return nil }
func (c *wsConn) ConnectionState() quic.ConnectionState {
	return quic.ConnectionState{TLS: c.tls}
}
func (c *wsConn) ConnectionStats() quic.ConnectionStats { return quic.ConnectionStats{} }
func (c *wsConn) RemoteAddr() net.Addr                  { return c.remote }

// complete is the end of a handshake that is past.
var complete = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// wsStream is a WebSocket as rpcnet.Server wants a stream. A stream whose Read was interrupted
// has ended, and the server reads on only to see that the client has, too.
type wsStream struct {
	ws      *websocket.Conn
	tcp     net.Conn      // or TLS
	socket  *socket       // below tcp, or tcp itself
	in      *bufio.Reader // what ws reads from
	out     *frameWriter
	conn    *wsConn
	workers *sync.WaitGroup

	// Read's own: the message that is being received, and what of it was not read yet.
	message io.Reader
	buf     *[messageBufferBytes]byte
	have    []byte

	mu          sync.Mutex
	changed     sync.Cond
	receives    receiving
	interrupted bool // by a deadline that is past
	cut         bool // the connection has that deadline
	closing     bool
}

// receiving is what Read waits for.
type receiving int

const (
	nothing receiving = iota
	nextMessage
	restOfMessage
)

// Read has no buffer while it waits for a message.
func (s *wsStream) Read(b []byte) (int, error) {
	for len(s.have) == 0 {
		if err := s.receive(); err != nil {
			return 0, err
		}
	}
	n := copy(b, s.have)
	if s.have = s.have[n:]; len(s.have) == 0 {
		messageBuffers.Put(s.buf)
		s.buf = nil
	}
	return n, nil
}

// ReadByte makes a wsStream an io.ByteReader: its reads are from memory.
func (s *wsStream) ReadByte() (byte, error) {
	var b [1]byte
	_, err := s.Read(b[:])
	return b[0], err
}

// receive waits for the next message, or the next part of one.
func (s *wsStream) receive() error {
	defer s.enter(nothing)
	for {
		if s.message == nil {
			if err := s.enter(nextMessage); err != nil {
				return err
			}
			// An interrupted Reader loses what it has of a header. A ping may be followed by nothing.
			if b, err := s.in.Peek(1); err == nil && b[0]&controlFrame == 0 {
				if err := s.enter(restOfMessage); err != nil {
					return err
				}
			}
			kind, r, err := s.ws.Reader(context.Background())
			if err != nil {
				if s.ended() {
					return io.EOF
				}
				continue
			}
			if kind != websocket.MessageBinary {
				_ = s.ws.Close(websocket.StatusUnsupportedData, "send frames in binary messages")
				return io.EOF
			}
			s.message = r
		}
		if err := s.enter(restOfMessage); err != nil {
			return err
		}
		buf := messageBuffers.Get().(*[messageBufferBytes]byte)
		n, err := s.message.Read(buf[:])
		if err != nil {
			s.message = nil
		}
		if n > 0 {
			s.buf, s.have = buf, buf[:n]
			return nil
		}
		messageBuffers.Put(buf)
		if err != nil && err != io.EOF && s.ended() {
			return io.EOF
		}
	}
}

// enter notes what Read waits for next. It returns an error if Read is interrupted or the
// WebSocket has ended. Once Close was called, only Close reads from the WebSocket.
func (s *wsStream) enter(next receiving) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.receives = nothing; s.cut {
		s.cut = false
		_ = s.tcp.SetReadDeadline(time.Time{})
	}
	if s.closing {
		s.changed.Broadcast()
	}
	if next == nothing {
		return nil
	}
	for s.closing && !s.interrupted && s.conn.ctx.Err() == nil {
		s.changed.Wait()
	}
	switch {
	case s.interrupted:
		return os.ErrDeadlineExceeded
	case s.conn.ctx.Err() != nil:
		return io.EOF
	}
	s.receives = next
	return nil
}

// ended reports whether an error came from the connection, not from interrupt.
func (s *wsStream) ended() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.cut
}

// interrupt makes Read look around. A message under way may come to its end: without it the
// connection would be lost. s.mu is held.
func (s *wsStream) interrupt() {
	switch s.receives {
	case nextMessage:
		s.cut = true
		_ = s.tcp.SetReadDeadline(time.Unix(1, 0))
	case restOfMessage:
		s.cut = true
		_ = s.tcp.SetReadDeadline(time.Now().Add(restTime))
	}
	s.changed.Broadcast()
}

// SetReadDeadline takes a time that is past, which interrupts Read, or none.
func (s *wsStream) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.interrupted = !t.IsZero(); s.interrupted {
		s.interrupt()
	}
	return nil
}

// Write sends small frames as one message, and large ones in parts: a browser shows a
// message to the client when it is complete, and on a slow network that takes seconds.
func (s *wsStream) Write(b []byte) (sent int, err error) {
	if len(b) <= messageBufferBytes-frameHeaderBytes {
		return s.out.writeSmall(b)
	}
	for sent < len(b) {
		part := b[sent:min(len(b), sent+partBytesMax)]
		if err := s.ws.Write(context.Background(), websocket.MessageBinary, part); err != nil {
			return sent, err
		}
		sent += len(part)
	}
	return sent, nil
}

// TryWriteAll is for small messages, as most are.
func (s *wsStream) TryWriteAll(b []byte) error {
	if len(b) > messageBufferBytes-frameHeaderBytes || !s.socket.begin() {
		return quic.ErrWouldBlock
	}
	defer s.socket.end()
	_, err := s.out.writeSmall(b)
	return err
}

// Close says that the last frame was sent. The client reads it, and closes too.
func (s *wsStream) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	s.interrupt()
	s.workers.Go(s.close)
	return nil
}

func (s *wsStream) close() {
	s.mu.Lock()
	for s.receives != nothing {
		s.changed.Wait()
	}
	s.mu.Unlock()
	_ = s.ws.Close(websocket.StatusNormalClosure, "")
	s.conn.cancel()
}

func (s *wsStream) CancelRead(quic.StreamErrorCode)  { s.conn.cancel() }
func (s *wsStream) CancelWrite(quic.StreamErrorCode) { s.conn.cancel() }

func (s *wsStream) wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed.Broadcast()
}
