package rpcnet

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// StreamReadBytes is each stream's read buffer: enough for small frames to cost
// one read each, small enough for a hundred thousand streams.
const StreamReadBytes = 1 << 10

// longAgo is a time in the past. Setting it as the read deadline interrupts a blocked read.
var longAgo = time.Unix(1, 0)

// Stream is the server's end of one session stream. Recv must not be called
// concurrently, and must have returned when Serve returns. All other methods
// are safe for concurrent use.
type Stream struct {
	srv  *Server
	conn *serverConn
	qs   MuxStream
	out  SendQueue
	r    io.Reader
	buf  []byte
	// begun is set once the first frame was received. Only Recv uses it.
	begun bool
	// listens is set if the first frame attaches the client as a listener.
	listens bool
	meter   Meter // nil: none

	// holding is the stream's part of ServerConfig.Budget. It includes input, the size of buf.
	holding         *connlimit.Holding
	input           connlimit.Gauge
	frameBytes      int           // what has arrived of the current frame
	progressAt      time.Duration // when reportProgress is next due for that frame; 0: it was not called
	grant           *wire.Grant   // see SetGrant
	isAuthenticated atomic.Bool

	ctx    context.Context
	cancel context.CancelFunc

	mu        sync.Mutex
	ended     bool // the last frame has been queued
	lingering bool // Serve has returned
}

// newStream reports false if the budget has no space for the stream.
func newStream(s *Server, c *serverConn, qs MuxStream, w writer) (st *Stream, ok bool) {
	st = &Stream{srv: s, conn: c, qs: qs, r: qs}
	if _, ok := qs.(io.ByteReader); !ok { // an io.ByteReader has its own buffer
		st.r = bufio.NewReaderSize(qs, StreamReadBytes)
	}
	st.out = SendQueue{qs: qs, writer: w, limit: s.cfg.QueueBytesMax, workers: &s.workers, unsent: c.unsent}
	st.ctx, st.cancel = context.WithCancel(c.qc.Context())
	st.out.mu.Lock() // an eviction may come at once
	defer st.out.mu.Unlock()
	st.holding, ok = c.holding.AddPart(streamBytes, st.evict)
	st.out.holding = st.holding
	return st, ok
}

// evict ends a stream for which the budget has no more space.
func (st *Stream) evict() {
	st.Reset(connlimit.ErrNoSpace.Code)
	st.cancel()
}

// releaseHolding gives the stream's part of the budget back. It first waits for the frames that the client has not
// read, for as long as a client may take to acknowledge the end of a stream.
func (st *Stream) releaseHolding() {
	drained := st.out.BacklogDrained()
	if drained == nil {
		st.holding.Release()
		return
	}
	defer st.startLingerTimer()()
	<-drained
	st.holding.Release()
}

// Recv returns the client's next frame, validated. It returns io.EOF once the
// client has finished or this side has sent its last frame. For an invalid
// frame it sends Bye to the client, and returns the same *wire.Error.
func (st *Stream) Recv() (*wire.ClientFrame, error) {
	b, err := st.recvRaw()
	if err != nil {
		return nil, err
	}
	f, err := decodeClientFrame(b)
	if err != nil {
		st.Bye(wire.CodeOf(err), wire.AsError(err).Message)
		return nil, err
	}
	if st.meter != nil {
		st.holding.Grow(len(b)) // f has a copy
		err = st.meter.AwaitFrame(st.ctx, f)
		st.holding.Grow(-len(b))
	}
	return f, err
}

// A Meter limits the work of a client, whether this node serves its stream or relays it.
type Meter interface {
	// AwaitFrame blocks until a frame of the client may be served. The stream is not read meanwhile, so flow control
	// slows the client down. It fails only if ctx ends.
	AwaitFrame(ctx context.Context, f *wire.ClientFrame) error
	// ChargeResponse accounts for a response of some bytes. It must not block.
	ChargeResponse(bytes int)
	// ChargeWrites accounts for bytes that a handler has written beyond the payload of its call. It must not block.
	ChargeWrites(bytes int)
	// AwaitRun blocks until a query that the client follows may run again. It fails only if ctx ends.
	AwaitRun(ctx context.Context) error
	// ChargeRun counts the input and the reply of a followed query towards the rate of its user. It must not block.
	ChargeRun(bytes int)
}

// SetMeter makes m see the further frames of the stream. It must be called before Recv, Send or Relay.
func (st *Stream) SetMeter(m Meter) { st.meter = m }

// ChargeWrites calls the method of the stream's meter, if it has one.
func (st *Stream) ChargeWrites(bytes int) {
	if st.meter != nil {
		st.meter.ChargeWrites(bytes)
	}
}

// AwaitRun calls the method of the stream's meter, if it has one.
func (st *Stream) AwaitRun(ctx context.Context) error {
	if st.meter == nil {
		return nil
	}
	return st.meter.AwaitRun(ctx)
}

// ChargeRun calls the method of the stream's meter, if it has one.
func (st *Stream) ChargeRun(bytes int) {
	if st.meter != nil {
		st.meter.ChargeRun(bytes)
	}
}

// RelayName returns the name of the node that relays the stream. Relayed must be true.
func (st *Stream) RelayName() string {
	_, name, _ := strings.Cut(st.conn.tlsParameters(st.srv.cfg.Identify).identity, " ")
	return name
}

// recvRaw returns the next frame's body, valid until the next call.
func (st *Stream) recvRaw() ([]byte, error) {
	if st.isEnded() {
		return nil, io.EOF
	}
	if cap(st.buf) > FrameKeepBytes { // one large frame must not pin its memory
		st.buf = nil
	}
	limit := wire.FrameBytesMax
	if !st.begun {
		limit = firstBytesMax
	}
	st.frameBytes, st.progressAt = 0, 0
	b, err := ReadFrame((*frameReader)(st), limit, st.buf)
	if err == nil {
		st.buf = b
		if st.begun {
			err = st.AwaitHandshake() // only the first frame may be handled before the handshake is complete
		}
		st.begun = true
		return b, err
	}
	switch {
	case st.isEnded(), err == io.EOF:
		return nil, io.EOF
	case errors.Is(err, &wire.Error{Code: wire.Code_FRAME_TOO_LARGE}):
		st.Bye(wire.Code_FRAME_TOO_LARGE, wire.AsError(err).Message)
		return nil, err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the client sent no whole frame in time")
	}
	return nil, StreamError(err)
}

// Send queues a frame. It never blocks, and does not retain f. Redirect,
// Bounced and Bye frames end the stream. If more than
// ServerConfig.QueueBytesMax is queued, Send resets the stream and returns
// OVERLOADED.
func (st *Stream) Send(f *wire.ServerFrame) error {
	last := isLastFrame(f)
	if !last && !st.MarkAuthenticated() {
		return connlimit.ErrNoSpace
	}
	if f.GetAttached() != nil {
		st.markAttached()
	}
	if r := f.GetResponse(); r != nil && st.meter != nil {
		st.meter.ChargeResponse(len(r.GetPayload()))
	}
	if last {
		st.mu.Lock()
		defer st.mu.Unlock()
		if st.ended {
			return errFinished
		}
	}
	st.countRefusal(f)
	err := st.out.Send(f, last)
	if err != nil && wire.CodeOf(err) == wire.Code_OVERLOADED {
		st.cancel()
	}
	if last {
		st.endLocked()
	}
	return err
}

// sendRaw is Send for an encoded frame with its header.
func (st *Stream) sendRaw(b []byte, last bool) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.ended {
		return errFinished
	}
	err := st.out.sendRaw(b, last)
	if last {
		st.endLocked()
	}
	return err
}

// Bye sends the stream's last frame and ends it; later calls do nothing. It
// does not block: the server keeps the stream until the client has acknowledged
// the frame. See ByeTimeoutDefault.
func (st *Stream) Bye(code wire.Code, message string) {
	st.ByeFrame(&wire.Bye{Code: code, Message: message})
}

// ByeFrame is like Bye, but the frame can carry an epoch or a retry delay.
func (st *Stream) ByeFrame(bye *wire.Bye) {
	if isAccessDenied(bye.GetCode()) && !st.isRenewal(bye.GetCode()) { // all streams of a client expire together
		st.srv.throttleDenied(st)
	}
	_ = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Bye{Bye: bye}})
}

// endWithoutBye ends the stream without a last frame, because the client ended first.
func (st *Stream) endWithoutBye() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if !st.ended {
		st.out.Finish()
		st.endLocked()
	}
}

// endLocked marks the stream as ended, and wakes a blocked Recv. st.mu is held.
func (st *Stream) endLocked() {
	st.ended = true
	if !st.lingering {
		_ = st.qs.SetReadDeadline(longAgo)
	}
	st.cancel()
}

func (st *Stream) isEnded() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.ended
}

// lingerUntilClientCloses finishes the stream after Serve. Closing a connection discards unsent
// data, so a stream counts as open until the client has finished its side too,
// which acknowledges the last frame.
func (st *Stream) lingerUntilClientCloses() {
	st.mu.Lock()
	st.lingering = true
	if !st.ended {
		st.ended = true
		st.out.Finish()
	}
	_ = st.qs.SetReadDeadline(time.Time{})
	st.mu.Unlock()
	st.cancel()
	defer st.startLingerTimer()()
	if n, err := io.Copy(io.Discard, st.qs); err != nil {
		st.srv.log.Debug("a stream did not end cleanly", slog.Int64("discarded", n), slog.Any("err", err))
	}
}

// startLingerTimer resets the stream if the client does not acknowledge its end
// in time, which discards unread data. The limit is ByeTimeout while the server
// closes, and otherwise byeTimeouts times as long, because a client in a
// reconnect storm may be slow and would retry. stop cancels the timer.
func (st *Stream) startLingerTimer() (stop func()) {
	var mu sync.Mutex
	var timer env.Timer
	waited, over := 0, false
	var arm func()
	arm = func() {
		timer = st.srv.cfg.Clock.AfterFunc(st.srv.cfg.ByeTimeout, func() {
			mu.Lock()
			defer mu.Unlock()
			switch waited++; {
			case over:
			case waited < byeTimeouts && !st.srv.isClosing():
				arm()
			default:
				st.Reset(wire.Code_DEADLINE_EXCEEDED)
			}
		})
	}
	mu.Lock()
	defer mu.Unlock()
	arm()
	return func() {
		mu.Lock()
		defer mu.Unlock()
		over = true
		timer.Stop()
	}
}

// Context ends when nothing can be sent on the stream any more: after the last
// frame, when the connection is lost, and when Serve has returned.
func (st *Stream) Context() context.Context { return st.ctx }

// Relayed reports whether the peer is a relaying node, authenticated by its
// certificate, rather than the client itself.
func (st *Stream) Relayed() bool { return st.conn.relayed }

// Remote returns the peer's address, for display.
func (st *Stream) Remote() string { return st.conn.qc.RemoteAddr().String() }

// ALPN returns the connection's protocol.
func (st *Stream) ALPN() string { return st.conn.alpn }

// ConnectionInfo returns the connection's TLS parameters and QUIC statistics. It
// does not include the client's identity, which belongs to the session.
func (st *Stream) ConnectionInfo() *wire.Connection {
	c := st.conn.tlsParameters(st.srv.cfg.Identify)
	return &wire.Connection{
		Alpn: c.alpn, TlsVersion: c.version, CipherSuite: c.suite, Identity: c.identity, Transport: transportOf(st.conn.qc),
	}
}

// Reset aborts the stream with a code and drops the frames that are queued.
func (st *Stream) Reset(code wire.Code) { st.out.Reset(code) }
