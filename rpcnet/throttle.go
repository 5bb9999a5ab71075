package rpcnet

import (
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// A client without valid credentials is refused at once, which costs a node
// little. Clients that keep retrying are throttled: beyond
// refusalsPerSecondMax, the node pauses before it accepts the next stream of a
// refused connection. Other connections are not affected.
const (
	refusalsPerSecondMax = 100
	refusalPause         = time.Second / refusalsPerSecondMax
)

// isAccessDenied reports whether code means that the client has no access to
// the session.
func isAccessDenied(code wire.Code) bool {
	return code.RefusesCredentials() || code == wire.Code_REVOKED || code == wire.Code_BAD_SECRET || code == wire.Code_UNKNOWN_SESSION
}

// MarkAuthenticated records that the client has logged in. From then on its stream and its connection count as a user's in
// the budget, and refusals throttle the connection only a little: see delayAfterRefusals. Any frame to the client that does
// not end the stream has the same effect. If the budget has no space for the client, MarkAuthenticated ends the stream with
// OVERLOADED and reports false.
func (st *Stream) MarkAuthenticated() bool {
	if st.isAuthenticated.Load() {
		return true
	}
	if !st.holding.LogIn(st.grant) {
		st.Bye(connlimit.ErrNoSpace.Code, connlimit.ErrNoSpace.Message)
		return false
	}
	st.isAuthenticated.Store(true)
	if c := st.conn; !c.trusted.Load() {
		c.slowed.Store(0)
		c.trusted.Store(true)
		c.endLoginWait()
	}
	return true
}

// CountRefusal calls ServerConfig.OnRefusal. A gateway uses it for the clients that it refuses by itself.
func (s *Server) CountRefusal(code wire.Code) {
	if s.cfg.OnRefusal != nil {
		s.cfg.OnRefusal(code)
	}
}

// countRefusedConn counts a connection that a limit has refused.
func (s *Server) countRefusedConn() {
	s.counts.refused.Add(1)
	s.CountRefusal(wire.Code_TOO_MANY)
}

// countRefusal counts a frame if it refuses the client's login or call. Relayed frames do not pass here, so only one
// node counts each. An application's error is a refusal only in a Bye, where it comes from the authorization.
func (st *Stream) countRefusal(f *wire.ServerFrame) {
	switch call, login := f.GetResponse().GetCode(), f.GetBye().GetCode(); {
	case call.IsRefusal():
		st.srv.CountRefusal(call)
	case login.IsRefusal() && !st.isRenewal(login), login == wire.Code_APPLICATION_ERROR:
		st.srv.CountRefusal(login)
	}
}

// isRenewal reports whether a Bye with this code only makes an admitted client fetch new credentials.
func (st *Stream) isRenewal(code wire.Code) bool {
	return code == wire.Code_TOKEN_EXPIRED && st.isAuthenticated.Load()
}

// throttleDenied charges a denied stream to the rate limit. A relay is never throttled, because it carries many clients.
func (s *Server) throttleDenied(st *Stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := st.conn; !c.relayed && !s.refusalRate.takeToken(s.cfg.Clock.Now()) {
		c.slowed.Add(1)
	}
}

// delayAfterRefusals delays c's next stream if c was refused beyond the rate limit. A
// trusted connection waits once for each refusal. Untrusted connections wait
// before every further stream, and share the limit: the pause grows with their
// number, up to a second.
func (s *Server) delayAfterRefusals(c *serverConn) {
	var pause time.Duration
	switch {
	case c.slowed.Load() == 0:
		return
	case c.trusted.Load():
		pause = time.Duration(c.slowed.Swap(0)) * refusalPause
	default:
		pause = min(time.Duration(s.throttled.Add(1))*refusalPause, time.Second)
		defer s.throttled.Add(-1)
	}
	_ = env.Sleep(c.qc.Context(), s.cfg.Clock, pause) // if the connection ends, AcceptStream returns the error
}
