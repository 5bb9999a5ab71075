package peer

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// errNotSent means that the connection ended before the frame was queued.
var errNotSent = errors.New("peer: the connection has ended")

// pingID is the id of keepalive calls, whose method is empty. The connection
// responds to them without a handler.
const pingID = 0

var pingCall = &wire.PeerFrame{Id: pingID, Kind: &wire.PeerFrame_Call{Call: &wire.PeerCall{}}}

// clientConn is the calling side of a connection.
type clientConn struct {
	peers  *Peers
	addr   string
	conn   rpcnet.SecureConn
	writer *frameWriter
	reader *deadlineReader
	slot   *connSlot
	// ours and theirs are the cluster ids of the handshake; either may be empty.
	ours   []byte
	theirs *wire.PeerHello
	ctx    context.Context // ends with the connection
	cancel context.CancelFunc

	probing atomic.Bool // a probe is in progress

	mu      sync.Mutex
	nextID  uint64
	calls   map[uint64]chan *wire.PeerAnswer // pending calls by id; each channel has capacity 1
	retired bool                             // accepts no new calls, and closes after its last call
	err     error                            // why it ended
}

func newClientConn(p *Peers, addr string, conn rpcnet.SecureConn, ours []byte, theirs *wire.PeerHello) *clientConn {
	c := &clientConn{peers: p, addr: addr, conn: conn, ours: ours, theirs: theirs, calls: map[uint64]chan *wire.PeerAnswer{}}
	c.ctx, c.cancel = context.WithCancel(p.ctx)
	c.reader = &deadlineReader{conn: conn, timeout: p.readTimeout()}
	c.writer = newFrameWriter(conn, p.readTimeout(), func(err error) {
		c.fail(unavailableError(err, "the connection to %s broke: %v", addr, err))
	})
	return c
}

// readTimeout returns how long a connection may receive nothing before it is
// closed.
func (p *Peers) readTimeout() time.Duration { return missedKeepalivesMax * p.cfg.keepalive }

// start runs the connection's goroutines, which Peers waits for.
func (c *clientConn) start() {
	for _, run := range []func(){c.writer.run, c.readLoop, c.keepAlive} {
		c.peers.wg.Go(func() {
			run()
		})
	}
}

// needsReplacement reports whether a new call needs a fresh connection: this connection
// has ended, or was opened before we knew our cluster's id and so was not
// checked.
func (c *clientConn) needsReplacement() bool {
	return c.ctx.Err() != nil || len(c.ours) == 0 && len(c.peers.cfg.ClusterID()) > 0
}

// retire stops new calls, and closes the connection once the pending calls have
// finished.
func (c *clientConn) retire() {
	c.mu.Lock()
	c.retired = true
	idle := len(c.calls) == 0
	c.mu.Unlock()
	if idle {
		// Only cancel: the caller may hold the lock that fail needs.
		c.cancel()
	}
}

// call sends one call and waits for its response.
func (c *clientConn) call(ctx context.Context, method string, body []byte) ([]byte, error) {
	call := &wire.PeerCall{Method: method, Body: body}
	if deadline, ok := ctx.Deadline(); ok {
		// Context deadlines use the runtime's clock, not cfg.Clock.
		left := time.Until(deadline)
		if left <= 0 { // ctx.Err may still be nil
			return nil, contextError(context.DeadlineExceeded, method, c.addr)
		}
		call.TimeoutUs = uint64(left.Microseconds()) + 1
	}
	answer := make(chan *wire.PeerAnswer, 1)
	id, err := c.registerCall(answer)
	if err != nil {
		return nil, err
	}
	defer c.unregisterCall(id)
	if err := c.writer.send(&wire.PeerFrame{Id: id, Kind: &wire.PeerFrame_Call{Call: call}}); err != nil {
		return nil, err
	}
	select {
	case a := <-answer:
		return unpackResponse(a)
	case <-ctx.Done():
		// The peer may cancel the handler. A late response is ignored.
		_ = c.writer.send(&wire.PeerFrame{Id: id, Kind: &wire.PeerFrame_Cancel{Cancel: &wire.PeerCancel{}}})
		c.retireIfUnresponsive()
		return nil, contextError(ctx.Err(), method, c.addr)
	case <-c.ctx.Done():
		select {
		case a := <-answer: // the response arrived before the connection ended
			return unpackResponse(a)
		default:
		}
		return nil, c.closeError()
	}
}

func unpackResponse(a *wire.PeerAnswer) ([]byte, error) {
	if a.Code != wire.Code_OK {
		return nil, &wire.Error{Code: a.Code, Message: a.Message, Leader: a.Leader}
	}
	return a.Body, nil
}

func (c *clientConn) registerCall(answer chan *wire.PeerAnswer) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil || c.retired || c.ctx.Err() != nil {
		return 0, errNotSent
	}
	c.nextID++
	c.calls[c.nextID] = answer
	return c.nextID, nil
}

// activityCount returns a counter that rises whenever the peer shows that it is
// alive.
func (c *clientConn) activityCount() uint64 {
	return c.reader.reads.Load() + c.writer.chunksAccepted.Load()
}

// retireIfUnresponsive pings a connection on which a call was abandoned. If it makes no
// progress within probeTimeout, it is retired. The peer may have lost power and
// restarted, and TCP's backoff would stall this connection for as long as the
// peer was down.
func (c *clientConn) retireIfUnresponsive() {
	if !c.probing.CompareAndSwap(false, true) {
		return
	}
	before := c.activityCount()
	_ = c.writer.send(pingCall)
	c.peers.cfg.Clock.AfterFunc(probeTimeout, func() {
		c.probing.Store(false)
		if c.activityCount() != before {
			return
		}
		c.peers.mu.Lock()
		c.peers.dropSlot(c.slot)
		c.peers.mu.Unlock()
		c.retire()
		c.peers.jobs.Go(func() { c.failIfOvertaken(before) })
	})
}

// failIfOvertaken fails the pending calls of a retired connection, so that they can be retried, if the peer completes a
// new connection while activityCount stays at before. Then only this connection stalls, as in TCP's backoff after lost
// packets. A peer that was paused responds on both, and its calls go on.
func (c *clientConn) failIfOvertaken(before uint64) {
	if c.ctx.Err() != nil {
		return
	}
	if _, err := c.peers.getConn(c.ctx, c.slot.route, ""); err == nil && c.activityCount() == before {
		c.fail(wire.Errorf(wire.Code_UNAVAILABLE, "the connection to %s has stalled, and was replaced", c.addr))
	}
}

func (c *clientConn) unregisterCall(id uint64) {
	c.mu.Lock()
	delete(c.calls, id)
	last := c.retired && len(c.calls) == 0
	c.mu.Unlock()
	if last {
		c.cancel()
	}
}

// closeError returns why the connection ended. It has a fallback, because the
// context may end just before c.err is set.
func (c *clientConn) closeError() error {
	if c.peers.ctx.Err() != nil {
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is shutting down")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return c.err
	}
	return wire.Errorf(wire.Code_UNAVAILABLE, "the connection to %s ended", c.addr)
}

// fail closes the connection and fails all pending calls. The first error is
// kept.
func (c *clientConn) fail(err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	c.mu.Unlock()
	c.cancel()
	c.writer.close()
	closeSocket(c.conn)
	c.peers.mu.Lock()
	c.peers.dropSlot(c.slot)
	c.peers.mu.Unlock()
}

// readLoop delivers responses until the connection ends.
func (c *clientConn) readLoop() {
	stop := context.AfterFunc(c.ctx, func() { closeSocket(c.conn) })
	defer stop()
	err := readFrames(c.reader, c.handleFrame)
	c.fail(unavailableError(err, "the connection to %s ended: %v", c.addr, err))
}

// handleFrame handles one frame. An error closes the connection.
func (c *clientConn) handleFrame(f *wire.PeerFrame) error {
	a := f.GetAnswer()
	if a == nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "unexpected frame: want a response")
	}
	if err := c.peers.checkCluster(c.theirs.ClusterId); err != nil {
		return err
	}
	c.deliverResponse(f.Id, a)
	return nil
}

// deliverResponse passes a response to its call. If the caller has given up, the
// response is dropped.
func (c *clientConn) deliverResponse(id uint64, a *wire.PeerAnswer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if answer, ok := c.calls[id]; ok {
		delete(c.calls, id)
		answer <- a
	}
}

// keepAlive sends pings, so that a live peer always responds within the read
// timeout.
func (c *clientConn) keepAlive() {
	for env.Sleep(c.ctx, c.peers.cfg.Clock, c.peers.cfg.keepalive) == nil {
		if c.writer.send(pingCall) != nil {
			return
		}
	}
}
