package rpcnet

import (
	"context"
	"net"
	"time"
)

// This file is for gateways: packages that carry the streams of this package over
// something else than baton/1 on QUIC.

// serveOther serves a connection that speaks a protocol of ServerConfig.Other, and
// reports whether it is one.
func (s *Server) serveOther(qc MuxConn, alpn string) bool {
	serve := s.cfg.Other[alpn]
	raw, ok := qc.(quicConn)
	if serve == nil || !ok {
		return false
	}
	defer context.AfterFunc(s.ctx, func() {
		closeConn(qc)
	})()
	serve(raw.Conn)
	return true
}

// ServeConn serves the streams of a connection that a gateway has accepted, and
// returns when the connection has ended. Each stream carries the frames of a baton/1
// stream. The client is asked for a sign of life every heartbeat, and loses its
// stream if it sends nothing for heartbeatsMissed of them; 0: it is never asked.
func (s *Server) ServeConn(mc MuxConn, heartbeat time.Duration) {
	s.serveGateway(mc, heartbeat, s.serveStreams)
}

// ServeStream is ServeConn for a connection that has one stream and no other. It takes one
// goroutine, the caller's.
func (s *Server) ServeStream(mc MuxConn, stream MuxStream, heartbeat time.Duration) {
	s.serveGateway(mc, heartbeat, func(c *serverConn) {
		s.enter(c)
		defer s.gone(c)
		defer context.AfterFunc(s.ctx, func() { closeConn(mc) })()
		s.serveStream(s.addStream(c, stream, &s.singles))
		closeConn(mc)
	})
}

func (s *Server) serveGateway(mc MuxConn, heartbeat time.Duration, serve func(*serverConn)) {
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
	c := s.newConn(mc)
	c.heartbeat = heartbeat
	serve(c)
}

// Admit counts a connection that a gateway accepts beside the server's own, against
// the same limits. The caller calls release when the connection has ended. Without ok
// there are too many connections, and the caller closes the new one.
func (s *Server) Admit(remote net.Addr) (release func(), ok bool) {
	ip := hostOf(remote)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing || s.connCount >= s.cfg.ConnsMax || s.addresses[ip] >= s.cfg.ConnsPerIPMax || !s.shakes.take(s.cfg.Clock.Now()) {
		s.counts.refused.Add(1)
		return nil, false
	}
	s.countConn(ip, 1)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.countConn(ip, -1)
	}, true
}

// countConn needs s.mu.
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
