package tunnel

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet"
)

// handover passes chunks from one goroutine to another, without a buffer.
type handover struct {
	chunks chan []byte
	closed chan struct{}
	close  func() // ends the direction after the chunks that were sent
}

func newHandover() handover {
	h := handover{chunks: make(chan []byte), closed: make(chan struct{})}
	h.close = sync.OnceFunc(func() { close(h.closed) })
	return h
}

func (h handover) send(ctx context.Context, data []byte) error {
	select {
	case h.chunks <- data:
		return nil
	case <-ctx.Done():
		return errEnded
	}
}

// receive returns the next chunk, or io.EOF after the last. It returns os.ErrDeadlineExceeded once interrupt is closed.
func (h handover) receive(ctx context.Context, interrupt <-chan struct{}) ([]byte, error) {
	select {
	case data := <-h.chunks:
		return data, nil
	case <-h.closed:
		return nil, io.EOF
	case <-interrupt:
		return nil, os.ErrDeadlineExceeded
	case <-ctx.Done():
		return nil, errEnded
	}
}

// ownerEnd is the stream that the owner of a session serves. It implements rpcnet.MuxStream.
type ownerEnd struct {
	from    string // the name of the relaying node
	ctx     context.Context
	abort   context.CancelFunc
	in, out handover
	unread  []byte // the rest of the last chunk from in

	mu          sync.Mutex
	interrupt   chan struct{} // closed while the read deadline is in the past
	interrupted bool
	abandoned   env.Timer // runs while no read of the relaying node is waiting; may be nil
}

func newOwnerEnd(ctx context.Context, from string) *ownerEnd {
	e := &ownerEnd{from: from, in: newHandover(), out: newHandover(), interrupt: make(chan struct{})}
	e.ctx, e.abort = context.WithCancel(ctx)
	return e
}

// awaitRead aborts the tunnel unless stopAwaitingRead is called within readWithin.
func (e *ownerEnd) awaitRead(clock env.Clock) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx.Err() == nil {
		e.abandoned = clock.AfterFunc(readWithin, e.abort)
	}
}

func (e *ownerEnd) stopAwaitingRead() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.abandoned != nil {
		e.abandoned.Stop()
	}
}

func (e *ownerEnd) Read(b []byte) (n int, err error) {
	e.mu.Lock()
	interrupt := e.interrupt
	e.mu.Unlock()
	if len(e.unread) == 0 {
		e.unread, err = e.in.receive(e.ctx, interrupt)
	}
	n = copy(b, e.unread)
	e.unread = e.unread[n:]
	return n, err
}

// SetReadDeadline supports the two deadlines that rpcnet uses: none, and a time in the past.
func (e *ownerEnd) SetReadDeadline(t time.Time) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case t.IsZero() && e.interrupted:
		e.interrupt = make(chan struct{})
	case !t.IsZero() && !e.interrupted:
		close(e.interrupt)
	}
	e.interrupted = !t.IsZero()
	return nil
}

func (e *ownerEnd) Write(b []byte) (n int, err error) {
	for part := range slices.Chunk(b, chunkBytes) {
		if err := e.out.send(e.ctx, bytes.Clone(part)); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// TryWriteAll writes nothing, because a tunnel has no buffer.
func (e *ownerEnd) TryWriteAll([]byte) error { return quic.ErrWouldBlock }

func (e *ownerEnd) Close() error {
	e.out.close()
	return nil
}

func (e *ownerEnd) CancelRead(quic.StreamErrorCode)  { e.abort() }
func (e *ownerEnd) CancelWrite(quic.StreamErrorCode) { e.abort() }

// ownerConn presents a tunnel as a connection with a single stream. It implements rpcnet.MuxConn.
type ownerConn struct{ end *ownerEnd }

var handshakeComplete = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

func (ownerConn) OpenStream() (rpcnet.MuxStream, error)                  { return nil, errEnded }
func (ownerConn) AcceptStream(context.Context) (rpcnet.MuxStream, error) { return nil, errEnded }
func (ownerConn) HandshakeComplete() <-chan struct{}                     { return handshakeComplete }
func (ownerConn) AwaitHandshake(context.Context) error                   { return nil }
func (ownerConn) ConnectionStats() quic.ConnectionStats                  { return quic.ConnectionStats{} }
func (c ownerConn) Context() context.Context                             { return c.end.ctx }
func (c ownerConn) RemoteAddr() net.Addr                                 { return nodeName(c.end.from) }

func (ownerConn) ConnectionState() quic.ConnectionState {
	return quic.ConnectionState{
		TLS: tls.ConnectionState{Version: tls.VersionTLS13, HandshakeComplete: true, NegotiatedProtocol: rpcnet.ALPNRelay},
	}
}

func (c ownerConn) CloseWithError(quic.ApplicationErrorCode, string) error {
	c.end.abort()
	return nil
}

// nodeName is the net.Addr of a tunnel's other end.
type nodeName string

func (nodeName) Network() string  { return "tunnel" }
func (n nodeName) String() string { return string(n) }
