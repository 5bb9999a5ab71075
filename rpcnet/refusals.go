package rpcnet

import (
	"maps"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// A client without credentials is refused at once, which costs a node little. Programs that
// try again and again are slowed down: past refusalsPerSecondMax, the node takes the next stream
// of a refused connection only after a pause.
// Connections without a refusal are served as ever.
const (
	refusalsPerSecondMax = 100
	refusalPause         = time.Second / refusalsPerSecondMax
)

// refuses reports whether a stream that ends with code was a client's without the right to it.
func refuses(code wire.Code) bool {
	return code.RefusesCredentials() || code == wire.Code_REVOKED || code == wire.Code_BAD_SECRET || code == wire.Code_UNKNOWN_SESSION
}

// Trust notes that the client has proved who it is. Its connection is no stranger's then, and
// refusals slow it down little.
func (st *Stream) Trust() {
	if c := st.conn; !c.trusted.Load() {
		c.slowed.Store(0)
		c.trusted.Store(true)
	}
}

// Denials returns how many streams this server has ended for lack of access, by code.
func (s *Server) Denials() map[wire.Code]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.denials)
}

// refused counts a refusal on c. A relay is never slowed down: it carries many clients.
func (s *Server) refused(c *serverConn, code wire.Code) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.denials == nil {
		s.denials = map[wire.Code]uint64{}
	}
	s.denials[code]++
	if !c.relayed && !s.refusals.take(s.cfg.Clock.Now()) {
		c.slowed.Add(1)
	}
}

// slowDown blocks before c gets its next stream, if it was refused past the limit. A trusted
// connection waits once for each refusal. Strangers wait before each further stream, and they share
// the limit: the pause grows with their number, up to a second.
func (s *Server) slowDown(c *serverConn) {
	var pause time.Duration
	switch {
	case c.slowed.Load() == 0:
		return
	case c.trusted.Load():
		pause = time.Duration(c.slowed.Swap(0)) * refusalPause
	default:
		pause = min(time.Duration(s.strangers.Add(1))*refusalPause, time.Second)
		defer s.strangers.Add(-1)
	}
	_ = env.Sleep(c.qc.Context(), s.cfg.Clock, pause) // AcceptStream reports the end
}
