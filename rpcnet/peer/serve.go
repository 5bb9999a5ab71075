package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// readBufferBytes is the size of a connection's read buffer.
const readBufferBytes = 32 << 10

// Serve serves the calls of an inbound connection until it ends; it is the
// handler for Mgmt.Handle. c must be a SecureConn after its handshake. When
// Serve returns, c is closed and the handlers of its calls have returned.
func (p *Peers) Serve(c net.Conn) {
	defer closeSocket(c)
	t, ok := c.(rpcnet.SecureConn)
	if !ok {
		// Unauthenticated peers are refused.
		p.cfg.Log.Error("a connection without TLS was handed to the peer service")
		return
	}
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return
	}
	p.served[c] = struct{}{}
	p.wg.Add(1)
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		delete(p.served, c)
		p.mu.Unlock()
		p.wg.Done()
	}()
	role, name := p.cfg.Identify(t.ConnectionState())
	p.serve(c, role, name)
}

// serve is Serve for a caller with the given certificate role and name.
func (p *Peers) serve(c net.Conn, role, name string) {
	theirs, err := p.acceptHello(c)
	if err != nil {
		p.cfg.Log.Warn("a peer was refused", "remote", c.RemoteAddr(), "role", role, "name", name, "err", err)
		return
	}
	from := Caller{Node: theirs.Node, Role: role, Name: name, level: levelOf(theirs)}
	s := &serverConn{
		peers: p, conn: c, theirs: theirs,
		log:   p.cfg.Log.With("remote", c.RemoteAddr().String(), "name", name),
		calls: map[uint64]context.CancelFunc{},
	}
	s.ctx, s.cancel = context.WithCancel(context.WithValue(p.ctx, callerKey{}, from))
	s.writer = newFrameWriter(c, p.readTimeout(), s.fail)
	s.writer.unsent = &unsentBytes{node: &p.unsent}
	s.run()
}

// Accept is the other end of Dial. Call checkCluster before each use of c, because a node that is still joining learns its
// cluster's id later.
func (p *Peers) Accept(c rpcnet.SecureConn) (from Caller, checkCluster func() error, err error) {
	theirs, err := p.acceptHello(c)
	role, name := p.cfg.Identify(c.ConnectionState())
	return Caller{Node: theirs.GetNode(), Role: role, Name: name}, func() error { return p.checkCluster(theirs.GetClusterId()) }, err
}

// acceptHello reads the peer's hello and responds with ours, which carries the
// error if the peer is rejected.
func (p *Peers) acceptHello(c net.Conn) (*wire.PeerHello, error) {
	_ = c.SetDeadline(env.DeadlineAfter(p.cfg.DialTimeout))
	defer func() { _ = c.SetDeadline(time.Time{}) }()
	theirs, err := readHello(c)
	if err != nil {
		return nil, err
	}
	ours := p.newHello()
	verdict := p.checkHello(theirs)
	if verdict != nil {
		ours.Refused, ours.Message = wire.CodeOf(verdict).ForLevel(levelOf(theirs)), sanitizeText(verdict.Error())
	}
	if err := sendHello(c, ours); err != nil {
		return nil, err
	}
	return theirs, verdict
}

// serverConn is the serving side of a connection.
type serverConn struct {
	peers  *Peers
	conn   net.Conn
	theirs *wire.PeerHello
	log    *slog.Logger
	writer *frameWriter
	ctx    context.Context // ends with the connection
	cancel context.CancelFunc
	wg     sync.WaitGroup // of the writer and of calls

	mu    sync.Mutex
	calls map[uint64]context.CancelFunc // in flight
	bytes int                           // of their bodies
}

// run reads calls until the connection ends, then waits for the calls in
// flight.
func (s *serverConn) run() {
	s.wg.Go(func() {
		s.writer.run()
	})
	err := readFrames(&deadlineReader{conn: s.conn, timeout: s.peers.readTimeout()}, s.handleFrame)
	s.fail(err)
	s.wg.Wait()
	s.peers.unsent.Add(-s.writer.unsent.own.Load())
}

// fail ends the connection.
func (s *serverConn) fail(err error) {
	if s.ctx.Err() == nil {
		s.log.Debug("a peer connection ended", "err", err)
	}
	s.cancel()
	s.writer.close()
	closeSocket(s.conn)
}

// handleFrame handles one frame. An error closes the connection.
func (s *serverConn) handleFrame(f *wire.PeerFrame) error {
	switch k := f.Kind.(type) {
	case *wire.PeerFrame_Call:
		if f.Id == pingID {
			return s.respond(f.Id, &wire.PeerAnswer{})
		}
		// Our own id may have become known since the hello.
		if err := s.peers.checkCluster(s.theirs.ClusterId); err != nil {
			return s.respondError(f.Id, err)
		}
		return s.startCall(f.Id, k.Call)
	case *wire.PeerFrame_Cancel:
		s.mu.Lock()
		cancel := s.calls[f.Id]
		s.mu.Unlock()
		if cancel != nil {
			cancel()
		}
		return nil
	}
	return wire.Errorf(wire.Code_BAD_REQUEST, "unexpected frame: want a call or a cancellation")
}

// startCall starts a call's handler on its own goroutine, or rejects the call
// without running it.
func (s *serverConn) startCall(id uint64, call *wire.PeerCall) error {
	h, err := s.peers.cfg.Services.find(call.Method)
	if err != nil {
		return s.respondError(id, err)
	}
	if h.immediate {
		body, err := s.runHandler(s.ctx, h, call)
		return s.respondResult(id, body, err)
	}
	// A missing or excessive timeout is replaced by the maximum.
	timeout := callTimeoutMax
	if us := call.TimeoutUs; us > 0 && us < uint64(callTimeoutMax.Microseconds()) {
		timeout = time.Duration(us) * time.Microsecond
	}
	inFlight := cmp.Or(laneLimits[h.lane], limit{s.peers.cfg.CallsMax, inFlightBytesMax})
	s.mu.Lock()
	if s.calls[id] != nil {
		s.mu.Unlock()
		return wire.Errorf(wire.Code_BAD_REQUEST, "duplicate call id %d", id)
	}
	if len(s.calls) >= inFlight.calls || s.bytes+len(call.Body) > inFlight.bytes {
		n := len(s.calls)
		s.mu.Unlock()
		return s.respondError(id, wire.Errorf(wire.Code_OVERLOADED, "%d calls of this connection are in flight already; retry later", n))
	}
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	s.calls[id] = cancel
	s.bytes += len(call.Body)
	s.mu.Unlock()
	s.wg.Add(1)
	runs := s.peers.jobs.Go(func() {
		defer s.wg.Done()
		defer cancel()
		ctx := ctx
		if h.hasReads {
			room := &reservation{unsent: s.writer.unsent}
			defer room.release()
			ctx = context.WithValue(ctx, reservationKey{}, room)
		}
		body, err := s.runHandler(ctx, h, call)
		s.mu.Lock()
		delete(s.calls, id)
		s.bytes -= len(call.Body)
		s.mu.Unlock()
		if err := s.respondResult(id, body, err); err != nil {
			s.fail(err)
		}
	})
	if !runs {
		s.wg.Done()
		cancel()
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is shutting down")
	}
	return nil
}

// runHandler runs the handler. A panic fails only the call: a poisonous call that
// is retried at every node must not stop them all.
func (s *serverConn) runHandler(ctx context.Context, h handler, call *wire.PeerCall) (body []byte, err error) {
	defer func() {
		if r := recover(); r != nil {
			s.log.Error("a call panicked", "method", call.Method, "panic", r, "stack", string(debug.Stack()))
			err = wire.Errorf(wire.Code_INTERNAL, "%q panicked: %v", call.Method, r)
		}
	}()
	if h.servedBy == NodeOfOwnCell && s.peers.isOtherCell(s.theirs) {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "%q was sent to a node of another cell", call.Method)
	}
	return h.serve(ctx, call.Body)
}

// respondResult queues the response for what a handler has returned.
func (s *serverConn) respondResult(id uint64, body []byte, err error) error {
	if err != nil {
		return s.respondError(id, err)
	}
	return s.respond(id, &wire.PeerAnswer{Body: body})
}

// respondError queues an error response.
func (s *serverConn) respondError(id uint64, err error) error {
	e := responseError(err)
	return s.respond(id, &wire.PeerAnswer{Code: e.Code.ForLevel(levelOf(s.theirs)), Message: e.Message, Leader: e.Leader})
}

// responseError converts the error of a handler to the error that its caller receives.
func responseError(err error) *wire.Error {
	e := &wire.Error{Code: wire.CodeOf(err), Message: err.Error()}
	var typed *wire.Error
	switch {
	case errors.As(err, &typed):
		e.Message, e.Leader = typed.Message, sanitizeText(typed.Leader)
	case errors.Is(err, context.DeadlineExceeded):
		e.Code = wire.Code_DEADLINE_EXCEEDED
	case errors.Is(err, context.Canceled):
		e.Code = wire.Code_UNAVAILABLE
	}
	if e.Code == wire.Code_OK {
		e.Code = wire.Code_INTERNAL
	}
	e.Message = sanitizeText(e.Message)
	return e
}

// respond queues a response. It fails if the connection is closed or the peer
// does not read.
func (s *serverConn) respond(id uint64, a *wire.PeerAnswer) error {
	err := s.writer.send(&wire.PeerFrame{Id: id, Kind: &wire.PeerFrame_Answer{Answer: a}})
	if wire.CodeOf(err) == wire.Code_FRAME_TOO_LARGE {
		return s.writer.send(&wire.PeerFrame{Id: id, Kind: &wire.PeerFrame_Answer{Answer: &wire.PeerAnswer{
			Code:    wire.Code_REPLY_TOO_LARGE,
			Message: fmt.Sprintf("the response has %d bytes, too large for a frame; request less", len(a.Body)),
		}}})
	}
	return err
}

// sanitizeText truncates s and makes it valid UTF-8, as protobuf requires.
func sanitizeText(s string) string {
	if len(s) > messageBytesMax {
		s = s[:messageBytesMax]
	}
	return strings.ToValidUTF8(s, "?")
}
