package transport

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// streamLayer carries raft over the management port's TLS. Raft's own transport
// has no authentication and no limits. Here TLS verifies the peer, a preamble
// identifies the cluster and the node, and each connection limits the size and
// duration of a request.
type streamLayer struct {
	self      raft.ServerAddress
	dial      func(ctx context.Context, addr string) (net.Conn, error)
	members   func() Members
	timeout   time.Duration // of dial and preamble, and for a request to arrive in full
	onRefused func(error)   // called when a preamble exchange fails

	ctx      context.Context
	cancel   context.CancelFunc
	ready    chan net.Conn
	appends  chan raft.RPC // the requests of inbound append streams
	mu       sync.Mutex
	conns    map[*raftConn]raft.ServerID // the server that was dialled; empty if inbound or loopback
	in       int                         // inbound connections, including any still in their preamble
	closed   bool
	isolated int            // hung disk writes; no connections are allowed while positive
	wg       sync.WaitGroup // inbound handlers
	traffic  atomic.Uint64  // the bytes read and written on all connections
}

var _ raft.StreamLayer = (*streamLayer)(nil)

func newStreamLayer(self string, timeout time.Duration, dial func(context.Context, string) (net.Conn, error),
	members func() Members, onRefused func(error)) *streamLayer {
	ctx, cancel := context.WithCancel(context.Background())
	return &streamLayer{
		self: raft.ServerAddress(self), dial: dial, members: members, timeout: timeout, onRefused: onRefused,
		ctx: ctx, cancel: cancel,
		ready: make(chan net.Conn, backlog), appends: make(chan raft.RPC),
		conns: map[*raftConn]raft.ServerID{},
	}
}

// serveInbound owns an inbound connection until it is closed; the management
// listener calls it on the connection's goroutine.
func (s *streamLayer) serveInbound(c net.Conn) {
	rc := s.trackConn(c, true, "")
	if rc == nil {
		_ = c.Close()
		return
	}
	defer s.wg.Done()
	defer func() { _ = rc.Close() }()
	appendStream, err := s.acceptPreamble(c)
	if err != nil {
		s.onRefused(err)
		return
	}
	if appendStream {
		_ = s.serveAppendStream(rc) // the leader falls back to single requests, and logs their errors
		return
	}
	select {
	case s.ready <- rc:
	case <-s.ctx.Done():
		return
	}
	select {
	case <-rc.done:
	case <-s.ctx.Done():
	}
}

// acceptPreamble reads the peer's preamble and responds with ours, which
// carries the error if the peer is rejected. It reports whether the connection is an append stream.
func (s *streamLayer) acceptPreamble(c net.Conn) (appendStream bool, err error) {
	if err := c.SetDeadline(env.DeadlineAfter(s.timeout)); err != nil {
		return false, err
	}
	theirs, err := readPreamble(c)
	if err != nil {
		return false, err
	}
	a := s.members()
	ours := &wire.PeerHello{Version: wire.Version, ClusterId: a.ClusterID, Node: a.Self}
	refusal := a.checkPreamble(theirs, "")
	if refusal != nil {
		ours.Refused, ours.Message = refusal.Code, refusal.Message
	}
	if err := writePreamble(c, ours); err != nil {
		return false, err
	}
	if refusal != nil {
		return false, refusal
	}
	return theirs.GetAppendStream(), c.SetDeadline(time.Time{})
}

// Dial implements raft.StreamLayer.
func (s *streamLayer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if addr == s.self {
		return s.dialSelf()
	}
	return s.dialByID(idFromAddress(addr), timeout, false)
}

// dialByID dials all addresses of a server concurrently, and returns the first connection whose
// peer has the expected id.
func (s *streamLayer) dialByID(id string, timeout time.Duration, appendStream bool) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, min(timeout, s.timeout))
	defer cancel()
	a := s.members()
	addrs := a.Servers[id]
	if len(addrs) == 0 {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "no address of server %s is known", id)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	var won *raftConn
	errs := make([]error, len(addrs))
	for i, at := range addrs {
		wg.Go(func() {
			rc, err := s.dialServer(ctx, a, id, at, appendStream)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				errs[i] = err
			case won != nil:
				_ = rc.Close()
			default:
				won = rc
				cancel() // stop the other dials
			}
		})
	}
	wg.Wait()
	if won != nil {
		return won, nil
	}
	return nil, errors.Join(errs...)
}

// dialSelf returns an in-memory connection to this node's own raft. Only an RPC
// can make raft start an election.
func (s *streamLayer) dialSelf() (net.Conn, error) {
	near, far := net.Pipe()
	out, in := s.trackConn(near, false, ""), s.trackConn(far, true, "")
	if in != nil {
		go func() {
			defer s.wg.Done()
			select {
			case s.ready <- in:
			case <-s.ctx.Done():
				_ = in.Close()
			}
		}()
	}
	if in == nil && out != nil {
		_ = out.Close()
	}
	if out == nil || in == nil {
		return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is closing")
	}
	return out, nil
}

// dialServer connects to the server id at one address.
func (s *streamLayer) dialServer(ctx context.Context, a Members, id, addr string, appendStream bool) (*raftConn, error) {
	c, err := s.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	rc := s.trackConn(c, false, raft.ServerID(id))
	if rc == nil {
		_ = c.Close()
		return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is closing")
	}
	stop := context.AfterFunc(ctx, func() { _ = rc.Close() })
	if err = s.offerPreamble(c, a, id, addr, appendStream); !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = rc.Close()
		return nil, err
	}
	return rc, nil
}

// offerPreamble sends our preamble and checks the response.
func (s *streamLayer) offerPreamble(c net.Conn, a Members, id, addr string, appendStream bool) error {
	if err := c.SetDeadline(env.DeadlineAfter(s.timeout)); err != nil {
		return err
	}
	hello := &wire.PeerHello{Version: wire.Version, ClusterId: a.ClusterID, Node: a.Self, AppendStream: appendStream}
	if err := writePreamble(c, hello); err != nil {
		return err
	}
	theirs, err := readPreamble(c)
	if err != nil {
		return err
	}
	if theirs.GetRefused() != wire.Code_OK {
		return &wire.Error{Code: theirs.GetRefused(), Message: "the node at " + addr + " refuses raft: " + theirs.GetMessage()}
	}
	if refusal := a.checkPreamble(theirs, id); refusal != nil {
		s.onRefused(refusal)
		return refusal
	}
	return c.SetDeadline(time.Time{})
}

// trackConn registers a connection; to is the dialled server, if any. It returns
// nil if the layer is closed, isolated or full.
func (s *streamLayer) trackConn(c net.Conn, inbound bool, to raft.ServerID) *raftConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.isolated > 0 || (inbound && s.in >= connsMax) {
		return nil
	}
	rc := &raftConn{Conn: countedConn{c, &s.traffic}, layer: s, inbound: inbound, timeout: s.timeout, done: make(chan struct{})}
	s.conns[rc] = to
	if inbound {
		s.in++
		s.wg.Add(1)
	}
	return rc
}

// setIsolated closes and blocks all raft connections, or allows them again.
// Heartbeats do not depend on the disk, so a leader with a hung disk would
// otherwise prevent an election although it cannot commit. Each call with true
// needs a call with false.
func (s *streamLayer) setIsolated(on bool) {
	s.mu.Lock()
	if !on {
		s.isolated--
		s.mu.Unlock()
		return
	}
	s.isolated++
	conns := make([]*raftConn, 0, len(s.conns))
	for rc := range s.conns {
		conns = append(conns, rc)
	}
	s.mu.Unlock()
	for _, rc := range conns {
		_ = rc.Close()
	}
}

// connsToRemoved returns the connections to servers that are no longer in the
// cluster.
func (s *streamLayer) connsToRemoved() map[raft.ServerID][]*raftConn {
	servers := s.members().Servers
	s.mu.Lock()
	defer s.mu.Unlock()
	gone := map[raft.ServerID][]*raftConn{}
	for rc, to := range s.conns {
		if _, there := servers[string(to)]; to != "" && !there {
			gone[to] = append(gone[to], rc)
		}
	}
	return gone
}

func (s *streamLayer) untrackConn(rc *raftConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.conns[rc]; !ok {
		return
	}
	delete(s.conns, rc)
	if rc.inbound {
		s.in--
	}
}

// Accept implements net.Listener.
func (s *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-s.ready:
		return c, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr implements net.Listener. It returns the advertised address.
func (s *streamLayer) Addr() net.Addr { return advertised(s.self) }

type advertised string

func (a advertised) Network() string { return "tcp" }
func (a advertised) String() string  { return string(a) }

// Close implements net.Listener; it ends every connection, so that raft's
// readers return, and waits for the inbound handlers.
func (s *streamLayer) Close() error {
	s.mu.Lock()
	s.closed = true
	conns := make([]*raftConn, 0, len(s.conns))
	for rc := range s.conns {
		conns = append(conns, rc)
	}
	s.mu.Unlock()
	s.cancel()
	for _, rc := range conns {
		_ = rc.Close()
	}
	s.wg.Wait()
	return nil
}

// countedConn adds the bytes that it reads and writes to a counter.
type countedConn struct {
	net.Conn
	bytes *atomic.Uint64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.bytes.Add(uint64(n))
	return n, err
}

func (c countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.bytes.Add(uint64(n))
	return n, err
}

// raftConn limits the size and duration of each request on an inbound
// connection. Raft reads a whole request and responds before it reads on, so
// all bytes read between two writes belong to one request.
type raftConn struct {
	net.Conn
	layer   *streamLayer
	inbound bool
	timeout time.Duration

	requestBytes atomic.Int64 // bytes read of the current request; 0 between requests
	snapshot     atomic.Bool  // the current request streams a snapshot, of any size
	once         sync.Once
	done         chan struct{}
}

// rpcInstallSnapshot is the first byte of raft's InstallSnapshot request.
const rpcInstallSnapshot = 2

func (c *raftConn) Read(p []byte) (int, error) {
	if !c.inbound {
		return c.Conn.Read(p)
	}
	// Between requests a connection may idle for days (keep-alive finds a dead
	// peer); within one it must make progress.
	deadline := time.Time{}
	if c.requestBytes.Load() > 0 {
		deadline = env.DeadlineAfter(c.timeout)
	}
	if err := c.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(p)
	if n > 0 {
		if c.requestBytes.Load() == 0 {
			c.snapshot.Store(p[0] == rpcInstallSnapshot)
		}
		if total := c.requestBytes.Add(int64(n)); total > RequestBytesMax && !c.snapshot.Load() {
			return 0, wire.Errorf(wire.Code_FRAME_TOO_LARGE, "a raft request is over %d bytes", RequestBytesMax)
		}
	}
	return n, err
}

func (c *raftConn) Write(p []byte) (int, error) {
	if !c.inbound {
		return c.Conn.Write(p)
	}
	c.requestBytes.Store(0)
	if err := c.SetWriteDeadline(env.DeadlineAfter(c.timeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (c *raftConn) Close() error {
	var err error
	c.once.Do(func() {
		err = c.Conn.Close()
		close(c.done)
		c.layer.untrackConn(c)
	})
	return err
}

// byID is the prefix of addresses that name a server by its id.
const byID = "id:"

// Address returns the address that makes a Transport dial the server id at its
// current addresses.
func Address(id raft.ServerID) raft.ServerAddress { return byID + raft.ServerAddress(id) }

// idFromAddress returns the server id in an address from Address.
func idFromAddress(addr raft.ServerAddress) string { return strings.TrimPrefix(string(addr), byID) }
