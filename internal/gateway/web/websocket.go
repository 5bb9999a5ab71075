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

	"github.com/baton-cluster/baton/internal/net/connlimit"
	"github.com/baton-cluster/baton/rpcnet"
)

const (
	// A client offers one of two WebSocket subprotocols: Subprotocol for one stream,
	// or SubprotocolMux for many. It may also offer bearer.TOKEN, which puts the
	// token in a header rather than in a URL that would be logged.
	Subprotocol    = "baton.1"
	SubprotocolMux = "baton.mux.1"
	// partBytesMax bounds the messages that a node sends.
	partBytesMax = 16 << 10
	// bufferBytes is the buffer size of each direction. Larger messages bypass
	// the buffers.
	bufferBytes = 512
	// messageBufferBytes is how much of a message is received at a time.
	messageBufferBytes = 4 << 10
	frameHeaderBytes   = 4 // header size of a WebSocket frame whose message fits a buffer
	controlFrame       = 8 // bit in a frame's first byte that marks a ping, pong or close
	// restTimeout is how long an interrupted Read waits for the rest of a
	// message.
	restTimeout = 2 * time.Second
)

var subprotocols = []string{SubprotocolMux, Subprotocol}

var messageBuffers = sync.Pool{New: func() any { return new([messageBufferBytes]byte) }}

// serveWebSocket starts serving a WebSocket as a connection, whose bytes are the
// client's messages concatenated. It returns at once, so that the HTTP request can
// be freed.
func (g *Gateway) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	if !r.ProtoAtLeast(1, 1) || r.Header.Get("Upgrade") == "" {
		g.logRefusedPage(
			r,
			"a page cannot connect: the proxy before this node must speak HTTP/1.1 to it and pass on the headers Upgrade and Connection",
		)
	}
	w.Header().Set("Connection", "close") // after a refusal the client must reconnect, which is rate-limited
	s := r.Context().Value(socketKey{}).(*socket)
	if s.isProxy { // from now on the connection is this client's alone
		connlimit.FromContext(r.Context()).Release()
		if !s.holding.CountAsStranger(connlimit.AddressOf(r.RemoteAddr)) {
			refuseForMemory(w, r)
			return
		}
	}
	h := &hijacker{ResponseWriter: w}
	ws, err := websocket.Accept(h, r, &websocket.AcceptOptions{
		Subprotocols: subprotocols, InsecureSkipVerify: true, // the origin was checked
	})
	if err != nil {
		return // Accept has sent the response
	}
	ws.SetReadLimit(-1) // a message is received in pieces, and may hold many frames
	ctx, cancel := context.WithCancel(context.Background())
	s.input.setState(isWebSocket)
	c := &wsConn{ctx: ctx, cancel: cancel, remote: remoteAddr(r.RemoteAddr)}
	if r.TLS != nil {
		c.tls = *r.TLS
	}
	c.tls.NegotiatedProtocol = "websocket"
	st := &wsStream{ws: ws, tcp: h.conn, socket: s, in: h.in, out: h.out, conn: c, workers: &g.workers}
	st.socket.startBufferedWrites()
	st.changed.L = &st.mu
	// The WebSocket itself gets no context, because it would register a function for each message.
	context.AfterFunc(ctx, func() {
		_ = st.tcp.Close()
		st.wakeWaiters()
	})
	g.workers.Go(func() {
		if ws.Subprotocol() == SubprotocolMux {
			cs := newChannels(st, s.holding, g.cfg.HasLeader)
			g.workers.Go(cs.receive)
			g.server.ServeConn(cs, s.holding, heartbeat)
		} else {
			g.server.ServeStream(c, st, s.holding, heartbeat)
		}
		cancel()
		_ = ws.CloseNow()
	})
}

// hijacker hijacks a connection with smaller buffers than the HTTP server's,
// because a WebSocket keeps its buffers for its whole life.
type hijacker struct {
	http.ResponseWriter
	conn net.Conn
	in   *bufio.Reader // reads from conn
	out  *frameWriter  // writes to conn
}

func (w *hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, large, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	w.conn, w.out = c, &frameWriter{conn: c}
	early, err := large.Peek(large.Reader.Buffered()) // bytes that the client sent after its request
	if err != nil {
		return nil, nil, err
	}
	from := io.Reader(c)
	if len(early) > 0 {
		from = io.MultiReader(bytes.NewReader(bytes.Clone(early)), c)
	}
	w.in = bufio.NewReaderSize(from, max(bufferBytes, len(early)))
	_, err = w.in.Peek(len(early)) // fill the buffer: the library keeps only buffered bytes
	return c, bufio.NewReadWriter(w.in, bufio.NewWriterSize(w.out, bufferBytes)), err
}

// socketOf returns the socket below a connection from the gateway's listener.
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

// wsConn adapts a WebSocket to rpcnet.MuxConn.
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

func (c *wsConn) Context() context.Context             { return c.ctx }
func (c *wsConn) HandshakeComplete() <-chan struct{}   { return complete }
func (c *wsConn) AwaitHandshake(context.Context) error { return nil }
func (c *wsConn) ConnectionState() quic.ConnectionState {
	return quic.ConnectionState{TLS: c.tls}
}
func (c *wsConn) ConnectionStats() quic.ConnectionStats { return quic.ConnectionStats{} }
func (c *wsConn) RemoteAddr() net.Addr                  { return c.remote }

// complete is a closed channel, for handshakes that have finished.
var complete = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// wsStream adapts a WebSocket to rpcnet.MuxStream. A stream whose Read was
// interrupted has ended; the server then reads only to detect the client's
// close.
type wsStream struct {
	ws      *websocket.Conn
	tcp     net.Conn      // the TCP connection, or the TLS connection on top of it
	socket  *socket       // below tcp, or tcp itself
	in      *bufio.Reader // the reader below ws
	out     *frameWriter
	conn    *wsConn
	workers *sync.WaitGroup

	// Used only by Read: the current message, and its received but unread bytes.
	message io.Reader
	buf     *[messageBufferBytes]byte
	unread  []byte

	mu          sync.Mutex
	changed     sync.Cond
	state       readState
	interrupted bool // SetReadDeadline has interrupted Read
	deadlineSet bool // interruptRead has set a read deadline on tcp
	closing     bool
}

// readState is the input that Read is waiting for.
type readState int

const (
	notReading readState = iota
	nextMessage
	restOfMessage
)

// Read reads the bytes of the client's messages. To save memory, it holds no buffer while it
// waits for a message.
func (s *wsStream) Read(b []byte) (int, error) {
	for len(s.unread) == 0 {
		if err := s.awaitMessageData(); err != nil {
			return 0, err
		}
	}
	n := copy(b, s.unread)
	if s.unread = s.unread[n:]; len(s.unread) == 0 {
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

// awaitMessageData waits for the next message, or the next part of the current message.
func (s *wsStream) awaitMessageData() error {
	defer s.setReadState(notReading)
	for {
		if s.message == nil {
			if err := s.setReadState(nextMessage); err != nil {
				return err
			}
			// An interrupted Reader loses a partly read header, so treat a data frame
			// as begun from its first byte. A ping does not count: no message need
			// follow it.
			if b, err := s.in.Peek(1); err == nil && b[0]&controlFrame == 0 {
				if err := s.setReadState(restOfMessage); err != nil {
					return err
				}
			}
			kind, r, err := s.ws.Reader(context.Background())
			if err != nil {
				if s.connEnded() {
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
		if err := s.setReadState(restOfMessage); err != nil {
			return err
		}
		buf := messageBuffers.Get().(*[messageBufferBytes]byte)
		n, err := s.message.Read(buf[:])
		if err != nil {
			s.message = nil
		}
		if n > 0 {
			s.buf, s.unread = buf, buf[:n]
			return nil
		}
		messageBuffers.Put(buf)
		if err != nil && err != io.EOF && s.connEnded() {
			return io.EOF
		}
	}
}

// setReadState records the input that Read waits for next. It returns an error
// if Read is interrupted or the WebSocket has ended. After Close, only Close
// reads from the WebSocket.
func (s *wsStream) setReadState(next readState) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = notReading
	if s.deadlineSet {
		s.deadlineSet = false
		_ = s.tcp.SetReadDeadline(time.Time{})
	}
	if s.closing {
		s.changed.Broadcast()
	}
	if next == notReading {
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
	s.state = next
	return nil
}

// connEnded reports whether a read error came from the connection, not from interruptRead.
func (s *wsStream) connEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.deadlineSet
}

// interruptRead wakes a blocked Read. A partly received message gets restTimeout to
// complete, because abandoning it would break the connection. s.mu is held.
func (s *wsStream) interruptRead() {
	switch s.state {
	case nextMessage:
		s.deadlineSet = true
		_ = s.tcp.SetReadDeadline(time.Unix(1, 0))
	case restOfMessage:
		s.deadlineSet = true
		_ = s.tcp.SetReadDeadline(time.Now().Add(restTimeout))
	}
	s.changed.Broadcast()
}

// SetReadDeadline supports only two values: any non-zero time interrupts Read
// at once, and the zero time clears the interruption.
func (s *wsStream) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.interrupted = !t.IsZero(); s.interrupted {
		s.interruptRead()
	}
	return nil
}

// Write sends a small frame as one message, and a large frame in parts. A
// browser delivers a message only when it is complete, which takes seconds on a
// slow network.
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

// TryWriteAll writes a small message without blocking, or returns
// quic.ErrWouldBlock.
func (s *wsStream) TryWriteAll(b []byte) error {
	if len(b) > messageBufferBytes-frameHeaderBytes || !s.socket.beginTryWrite() {
		return quic.ErrWouldBlock
	}
	defer s.socket.endTryWrite()
	_, err := s.out.writeSmall(b)
	return err
}

// Close starts the closing handshake after the last frame. It does not block.
func (s *wsStream) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	s.interruptRead()
	s.workers.Go(s.close)
	return nil
}

func (s *wsStream) close() {
	s.mu.Lock()
	for s.state != notReading {
		s.changed.Wait()
	}
	s.mu.Unlock()
	_ = s.ws.Close(websocket.StatusNormalClosure, "")
	s.conn.cancel()
}

func (s *wsStream) CancelRead(quic.StreamErrorCode)  { s.conn.cancel() }
func (s *wsStream) CancelWrite(quic.StreamErrorCode) { s.conn.cancel() }

func (s *wsStream) wakeWaiters() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed.Broadcast()
}
