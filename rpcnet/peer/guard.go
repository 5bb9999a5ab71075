package peer

import (
	"crypto/tls"
	"net"
	"sync"

	"github.com/baton-cluster/baton/rpcnet"
)

// Guard tracks a node's connections, inbound and outbound, so that it can close those whose certificates are no longer
// accepted. A nil Guard tracks nothing. It is safe for concurrent use.
type Guard struct {
	check func(tls.ConnectionState) error
	mu    sync.Mutex
	conns map[*guardedConn]tls.ConnectionState
}

// NewGuard returns a Guard for the connections that check accepts. check must be quick.
func NewGuard(check func(tls.ConnectionState) error) *Guard {
	return &Guard{check: check, conns: map[*guardedConn]tls.ConnectionState{}}
}

// Wrap returns the socket to use in place of raw.
func (g *Guard) Wrap(raw net.Conn) net.Conn {
	if g == nil {
		return raw
	}
	return &guardedConn{Conn: raw, guard: g}
}

// Admit tracks a connection whose socket Wrap returned, after its handshake. It checks the certificate again, because
// CloseRefused may have run during the handshake.
func (g *Guard) Admit(c rpcnet.SecureConn) error {
	if g == nil {
		return nil
	}
	socket, state := c.NetConn().(*guardedConn), c.ConnectionState()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !socket.closed {
		g.conns[socket] = state
	}
	return g.check(state)
}

// CloseRefused closes the connections that fail the check now.
func (g *Guard) CloseRefused() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for socket, state := range g.conns {
		if g.check(state) != nil {
			delete(g.conns, socket)
			_ = socket.Conn.Close()
		}
	}
}

type guardedConn struct {
	net.Conn
	guard  *Guard
	closed bool // under guard.mu
}

func (c *guardedConn) Close() error {
	c.guard.mu.Lock()
	c.closed = true
	delete(c.guard.conns, c)
	c.guard.mu.Unlock()
	return c.Conn.Close()
}
