package rpcnet

import (
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// A client without credentials is refused at once, which costs a node little. Programs that
// try again and again are slowed down: past refusalsPerSecondMax, the node takes the next stream
// of a refused connection only after a pause for each refusal since the last such wait.
// Connections without a refusal are served as ever.
const (
	refusalsPerSecondMax = 100
	refusalPause         = time.Second / refusalsPerSecondMax
)

// refuses reports whether a stream that ends with code was a client's without the right to it.
func refuses(code wire.Code) bool {
	switch code {
	case wire.Code_NOT_AUTHORISED, wire.Code_BAD_SECRET, wire.Code_UNKNOWN_SESSION, wire.Code_TOKEN_UNKNOWN, wire.Code_QUOTA_EXCEEDED:
		return true
	}
	return false
}

// refused counts a refusal on c.
func (s *Server) refused(c *serverConn) {
	if c.relayed { // the node at the other end has counted it
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.refusals.take(s.cfg.Clock.Now()) {
		c.slowed.Add(1)
	}
}

// slowDown blocks for as long as the refusals on c past the limit are to take. Strangers share
// the limit, so the pause grows with their number, up to a second. It does not for a connection
// that was admitted to a session: its other sessions need new streams, too.
func (s *Server) slowDown(c *serverConn) {
	n := c.slowed.Swap(0)
	if n == 0 {
		return
	}
	pause := refusalPause
	if !c.admitted.Load() {
		pause = min(time.Duration(s.strangers.Add(1))*refusalPause, time.Second)
		defer s.strangers.Add(-1)
	}
	_ = env.Sleep(c.qc.Context(), s.cfg.Clock, time.Duration(n)*pause) // AcceptStream reports the end
}
