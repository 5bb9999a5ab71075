package web

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// The framing of HTTP/2 (RFC 9113, sections 3.4, 4.1 and 6.2).
const (
	prefaceBytes     = 24
	http2HeaderBytes = 9
	frameTypeHeaders = 1
	streamIDMask     = 1<<31 - 1
)

// unstartedRequestBytes is the most that a request holds before its handler counts it. A few bytes of compressed header
// can stand for a header of any permitted size.
const unstartedRequestBytes = requestBytes + http2RequestBytes + 4*headerBytesMax

// handlerStartTime is how long requests count after the end of their connection. Their handlers may have yet to start.
const handlerStartTime = time.Second

// newHTTP2Server returns a server for the connections on which the clients of front have chosen HTTP/2. It has the same
// handler and limits. Its connections end with front.Close, but front.Shutdown only waits for them.
//
// net/http offers no way to see the decrypted input of a connection. So this server gets it as unencrypted HTTP/2.
func newHTTP2Server(front *http.Server) *http.Server {
	s := &http.Server{
		Handler:           front.Handler,
		HTTP2:             http2Config(),
		Protocols:         new(http.Protocols),
		MaxHeaderBytes:    front.MaxHeaderBytes,
		ErrorLog:          front.ErrorLog,
		ReadHeaderTimeout: front.ReadHeaderTimeout,
		ReadTimeout:       front.ReadTimeout,
		WriteTimeout:      front.WriteTimeout,
		IdleTimeout:       front.IdleTimeout,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, socketKey{}, c.(*http2Conn).socket)
		},
	}
	s.Protocols.SetUnencryptedHTTP2(true)
	front.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){"h2": func(_ *http.Server, c *tls.Conn, _ http.Handler) {
		conn := &http2Conn{Conn: c, socket: socketOf(c), skip: prefaceBytes, closed: make(chan struct{})}
		conn.socket.http2 = conn
		l := &singleListener{conn: conn}
		_ = s.Serve(l) // it ends with the listener
		if l.wasAccepted {
			<-conn.closed // front closes c when this function returns
		}
	}}
	return s
}

// singleListener is a listener that has one connection.
type singleListener struct {
	conn        net.Conn
	wasAccepted bool
}

func (l *singleListener) Accept() (net.Conn, error) {
	if l.wasAccepted {
		return nil, net.ErrClosed
	}
	l.wasAccepted = true
	return l.conn, nil
}

func (l *singleListener) Close() error   { return nil }
func (l *singleListener) Addr() net.Addr { return l.conn.LocalAddr() }

// http2Conn counts each request of a connection from before its header is decoded until its handler starts. Without that, a
// burst on many connections is decoded whole before the first handler can refuse anything.
//
// A header that starts no handler, such as that of a refused stream, counts until the connection ends.
type http2Conn struct {
	net.Conn // above TLS
	socket   *socket
	closed   chan struct{}

	// Only Read uses these.
	skip       int    // bytes before the next frame
	header     []byte // what has arrived of that frame's header
	lastStream uint32 // a header with no higher id is a trailer

	mu        sync.Mutex
	unstarted []*connlimit.Holding
	isClosed  bool
}

// Read fails if the budget has no space for a request.
func (c *http2Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	for rest := b[:n]; len(rest) > 0; {
		skipped := min(c.skip, len(rest))
		c.skip -= skipped
		rest = rest[skipped:]
		taken := min(http2HeaderBytes-len(c.header), len(rest))
		c.header = append(c.header, rest[:taken]...)
		rest = rest[taken:]
		if len(c.header) < http2HeaderBytes {
			break
		}
		c.skip = int(c.header[0])<<16 | int(c.header[1])<<8 | int(c.header[2])
		if stream := binary.BigEndian.Uint32(c.header[5:]) & streamIDMask; c.header[3] == frameTypeHeaders && stream > c.lastStream {
			c.lastStream = stream
			if !c.addRequest() {
				c.socket.abort()
				return 0, connlimit.ErrNoSpace
			}
		}
		c.header = c.header[:0]
	}
	return n, err
}

// addRequest reports false if there is no space.
func (c *http2Conn) addRequest() bool {
	if !c.socket.holding.IsCounted() {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed {
		return false
	}
	h, ok := c.socket.holding.AddPart(unstartedRequestBytes, c.socket.abort)
	if ok {
		c.unstarted = append(c.unstarted, h)
	}
	return ok
}

// startRequest undoes an addRequest, because a handler counts that request from now on.
func (c *http2Conn) startRequest() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.unstarted) > 0 {
		c.unstarted[0].Release()
		c.unstarted = c.unstarted[1:]
	}
}

func (c *http2Conn) Close() error {
	err := c.Conn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed {
		return err
	}
	c.isClosed = true
	close(c.closed)
	if len(c.unstarted) > 0 {
		time.AfterFunc(handlerStartTime, c.releaseUnstarted)
	}
	return err
}

func (c *http2Conn) releaseUnstarted() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, h := range c.unstarted {
		h.Release()
	}
	c.unstarted = nil
}
