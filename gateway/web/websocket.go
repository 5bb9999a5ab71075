package web

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

const (
	// SubprotocolMux is the WebSocket subprotocol that a client must offer.
	SubprotocolMux = channels.Subprotocol
	// silenceMax is the period in which a client must send something. A heartbeat every four seconds makes it do so.
	silenceMax = 12 * time.Second
	// bufferBytes is the buffer size of each direction. Larger messages bypass
	// the buffers.
	bufferBytes = 512
	// messageBufferBytes is how much of a message is received at a time.
	messageBufferBytes = 4 << 10
	frameHeaderBytes   = 4 // header size of a WebSocket frame whose message fits a buffer
)

var messageBuffers = sync.Pool{New: func() any { return new([messageBufferBytes]byte) }}

// serveWebSocket starts serving a WebSocket as a connection, whose bytes are the
// client's messages concatenated. It returns at once, so that the HTTP request can
// be freed.
func (g *Gateway) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	s := r.Context().Value(socketKey{}).(*socket)
	if !r.ProtoAtLeast(1, 1) || r.Header.Get("Upgrade") == "" {
		s.onRefusal(wire.Code_BAD_REQUEST)
		g.logRefusedPage(
			r,
			"a page cannot connect: the proxy before this node must speak HTTP/1.1 to it and pass on the headers Upgrade and Connection",
		)
	}
	w.Header().Set("Connection", "close") // after a refusal the client must reconnect, which is rate-limited
	if s.isProxy {                        // from now on the connection is this client's alone
		connlimit.FromContext(r.Context()).Release()
		if !s.holding.CountAsUnauthenticated(connlimit.AddressOf(r.RemoteAddr)) {
			s.refuseForMemory(w, r)
			return
		}
	}
	h := &hijacker{ResponseWriter: w}
	ws, err := websocket.Accept(h, r, &websocket.AcceptOptions{
		Subprotocols: []string{SubprotocolMux}, InsecureSkipVerify: true, // the origin was checked
	})
	if err != nil {
		return // Accept has sent the response
	}
	ws.SetReadLimit(-1) // a message is received in pieces, and may hold many frames
	s.input.setState(isWebSocket)
	s.startBufferedWrites()
	cfg := channels.Config{
		Clock: env.OSClock{}, Workers: &g.workers, Remote: remoteAddr(r.RemoteAddr), IsWebSocket: true,
		ChannelsMax: channels.PerWebSocketMax, SilenceMax: silenceMax, HasLeader: g.cfg.HasLeader, Holding: s.holding,
	}
	if r.TLS != nil {
		cfg.TLS = *r.TLS
	}
	cfg.TLS.NegotiatedProtocol = "websocket"
	conn := channels.Server(&wsStream{Closer: h.conn, ws: ws, socket: s, out: h.out}, cfg)
	g.workers.Go(func() {
		g.server.ServeConn(conn, s.holding)
		_ = ws.CloseNow()
	})
}

// hijacker hijacks a connection with smaller buffers than the HTTP server's,
// because a WebSocket keeps its buffers for its whole life.
type hijacker struct {
	http.ResponseWriter
	conn net.Conn
	out  *frameWriter // writes to conn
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
	in := bufio.NewReaderSize(from, max(bufferBytes, len(early)))
	_, err = in.Peek(len(early)) // fill the buffer: the library keeps only buffered bytes
	return c, bufio.NewReadWriter(in, bufio.NewWriterSize(w.out, bufferBytes)), err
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

// wsStream reads and writes the messages of a WebSocket as a channels.Line.
type wsStream struct {
	io.Closer                 // the connection below the WebSocket
	ws        *websocket.Conn // it gets no context, because it would register a function for each message
	socket    *socket
	out       *frameWriter

	// Used only by Read: the current message, and its received but unread bytes.
	message io.Reader
	buf     *[messageBufferBytes]byte
	unread  []byte
}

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

// awaitMessageData waits for the next message, or the next part of the current message.
func (s *wsStream) awaitMessageData() error {
	for {
		if s.message == nil {
			kind, r, err := s.ws.Reader(context.Background())
			if err != nil {
				return io.EOF
			}
			if kind != websocket.MessageBinary {
				_ = s.ws.Close(websocket.StatusUnsupportedData, "send frames in binary messages")
				return io.EOF
			}
			s.message = r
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
		if err != nil && err != io.EOF {
			return io.EOF
		}
	}
}

// Write sends b as one message.
func (s *wsStream) Write(b []byte) (int, error) {
	if len(b) <= messageBufferBytes-frameHeaderBytes {
		return s.out.writeSmall(b)
	}
	if err := s.ws.Write(context.Background(), websocket.MessageBinary, b); err != nil {
		return 0, err
	}
	return len(b), nil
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
