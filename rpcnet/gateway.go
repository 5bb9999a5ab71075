package rpcnet

import (
	"net"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// This file supports gateways: packages that carry this package's streams over
// other transports than baton/1 on QUIC.

// StreamsPerPageSession is how many streams a page has for one session at most: one for requests, one for pushes, and
// one to the target of a move. It has no other connection for any of them.
const StreamsPerPageSession = 3

// ServeConn serves the streams of a connection that a gateway has accepted, and
// returns when the connection has ended. Each stream carries the frames of a
// baton/1 stream. holding is the connection's part of ServerConfig.Budget.
func (s *Server) ServeConn(mc MuxConn, holding *connlimit.Holding) {
	s.serveGateway(mc, holding, func(c *serverConn) {
		c.sessionsMax, c.warmMax = (StreamsPerPageSession-1)*c.sessionsMax, c.sessionsMax
		s.serveStreams(c, &s.shared)
	})
}

func (s *Server) serveGateway(mc MuxConn, holding *connlimit.Holding, serve func(*serverConn)) {
	s.mu.Lock()
	closing := s.closing
	if !closing {
		s.workers.Add(1)
	}
	s.mu.Unlock()
	if closing {
		closeConn(mc)
		return
	}
	defer s.workers.Done()
	serve(s.newConn(mc, holding))
}

// AdmitGatewayConn counts a gateway's connection against the server's limits. The caller
// must call release when the connection has ended. If ok is false, a limit is
// reached and the caller must close the connection. The limits of one address, and the rate of
// handshakes, do not apply to a proxy.
func (s *Server) AdmitGatewayConn(remote net.Addr, isProxy bool) (release func(), ok bool) {
	ip := hostOf(remote)
	s.mu.Lock()
	defer s.mu.Unlock()
	ok = !s.closing && s.connCount < s.cfg.ConnsMax && (isProxy || s.addresses[ip] < s.cfg.ConnsPerIPMax)
	if ok && !isProxy {
		_, ok = s.handshakeRate.take(s.cfg.Clock.Now(), connlimit.AddressOf(remote.String()))
	}
	if !ok {
		s.countRefusedConn()
		return nil, false
	}
	s.countConn(ip, 1)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.countConn(ip, -1)
	}, true
}

// Budget returns the budget in which gateways count their connections.
func (s *Server) Budget() *connlimit.Budget { return s.cfg.Budget }

// countConn adds n to the connection counts, in total and for ip. s.mu is held.
func (s *Server) countConn(ip string, n int) {
	s.connCount += n
	if s.addresses[ip] += n; s.addresses[ip] == 0 {
		delete(s.addresses, ip)
	}
}

func hostOf(a net.Addr) string {
	host, _, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String()
	}
	return host
}
