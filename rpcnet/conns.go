package rpcnet

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// serverConn is one accepted connection and the sessions of its open streams.
// Server.mu guards the fields that change after construction.
type serverConn struct {
	id      uint64
	qc      MuxConn
	alpn    string
	relayed bool
	early   bool // resumed with 0-RTT
	resumed bool
	since   time.Duration // the clock's elapsed time when it was accepted
	writer  connWriter
	// sessionsMax bounds len(sessions), unless the connection is a relay's. Warm streams may exceed it by warmMax.
	sessionsMax, warmMax int
	slowed               atomic.Int64 // refusals beyond the rate limit; see throttle.go
	trusted              atomic.Bool  // see Stream.MarkAuthenticated
	level                attachLevel

	holding *connlimit.Holding // the connection's part of ServerConfig.Budget
	unsent  *unsentBytes       // nil unless this is a client's QUIC connection
	unread  *unreadFrames      // likewise
	// untilLogin ends at the connection's first login, or with the connection.
	untilLogin   context.Context
	endLoginWait context.CancelFunc

	secured atomic.Pointer[security] // set once the handshake is complete

	sessions map[*Stream]connSession
}

// attachLevel records whether no client, only listeners, or a member has attached through a
// connection. It only rises.
type attachLevel int

const (
	attachedNone attachLevel = iota
	attachedListeners
	attachedMembers
)

// markAttached records that the stream's client has attached to its session.
func (st *Stream) markAttached() {
	now := attachedMembers
	if st.listens {
		now = attachedListeners
	}
	s, c := st.srv, st.conn
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns[c.id] == c && now > c.level {
		s.connsByLevel[c.level]--
		s.connsByLevel[now]++
		c.level = now
	}
}

// AttachedConnCounts returns the number of connections through which a session member has
// attached, and the number with only listeners. Unauthenticated clients cannot
// raise either number.
func (s *Server) AttachedConnCounts() (members, listeners int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.connsByLevel[attachedMembers], s.connsByLevel[attachedListeners]
}

// connSession is a session on a connection, with the identity of its client.
type connSession struct{ session, identity string }

// security holds a connection's TLS parameters.
type security struct {
	alpn           string
	version, suite uint32
	identity       string // role and name in the peer's certificate; empty if there is none
}

// tlsParameters returns the connection's TLS parameters. They are cached once the
// handshake is complete, because every move needs them and ConnectionState
// copies a lot.
func (c *serverConn) tlsParameters(identify func(tls.ConnectionState) (role, name string)) *security {
	if known := c.secured.Load(); known != nil {
		return known
	}
	complete := false
	select {
	case <-c.qc.HandshakeComplete():
		complete = true
	default: // the state may still change
	}
	cs := c.qc.ConnectionState().TLS
	now := &security{alpn: cs.NegotiatedProtocol, version: uint32(cs.Version), suite: uint32(cs.CipherSuite)}
	if role, name := identify(cs); role != "" {
		now.identity = role + " " + name
	}
	if complete {
		c.secured.Store(now)
	}
	return now
}

func (s *Server) newConn(qc MuxConn, holding *connlimit.Holding) *serverConn {
	cs := qc.ConnectionState()
	c := &serverConn{
		qc: qc, alpn: cs.TLS.NegotiatedProtocol, relayed: cs.TLS.NegotiatedProtocol == ALPNRelay,
		early: cs.Used0RTT, resumed: cs.TLS.DidResume, since: s.cfg.Clock.Now(), sessions: map[*Stream]connSession{},
		writer: connWriter{workers: &s.workers}, sessionsMax: s.cfg.SessionsPerConnMax, holding: holding,
	}
	c.untilLogin, c.endLoginWait = context.WithCancel(qc.Context())
	return c
}

// Conn describes one connection.
type Conn struct {
	ID      uint64   // unique in the server
	Remote  net.Addr // the current address: a client may change it
	ALPN    string
	Relayed bool // the peer is a node that relays for clients
	ZeroRTT bool // resumed from a ticket, with 0-RTT data accepted
	Resumed bool // resumed from a ticket
	Age     time.Duration
	// Sessions lists the ids of the connection's sessions, sorted. A session
	// appears once for each attached client.
	Sessions []string
	// Identities lists the non-empty identities of the connection's clients,
	// sorted.
	Identities []string
	Stats      *wire.Transport
}

// ConnList returns the connections, sorted by id.
func (s *Server) ConnList() []Conn {
	now := s.cfg.Clock.Now()
	s.mu.Lock()
	list := make([]Conn, 0, len(s.conns))
	open := make([]MuxConn, 0, len(s.conns))
	for _, c := range s.conns {
		conn := Conn{ID: c.id, ALPN: c.alpn, Relayed: c.relayed, ZeroRTT: c.early, Resumed: c.resumed, Age: now - c.since}
		for _, of := range c.sessions {
			conn.Sessions = append(conn.Sessions, of.session)
			if of.identity != "" {
				conn.Identities = append(conn.Identities, of.identity)
			}
		}
		list, open = append(list, conn), append(open, c.qc)
	}
	s.mu.Unlock()
	for i, qc := range open { // without the mutex, which every stream needs
		slices.Sort(list[i].Sessions)
		slices.Sort(list[i].Identities)
		list[i].Identities = slices.Compact(list[i].Identities)
		list[i].Remote, list[i].Stats = qc.RemoteAddr(), transportOf(qc)
	}
	slices.SortFunc(list, func(a, b Conn) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// SessionsByConn returns a page of sessions, ordered by connection id and
// starting after the connection after. A page ends with the connection that
// brings it to at least limit sessions. last is the next page's after, or 0 if
// there are no more.
func (s *Server) SessionsByConn(after uint64, limit int) (sessions []string, last uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := make([]uint64, 0, len(s.conns))
	for id, c := range s.conns {
		if id > after && len(c.sessions) > 0 {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	for i, id := range ids {
		begin := len(sessions)
		for _, of := range s.conns[id].sessions {
			sessions = append(sessions, of.session)
		}
		slices.Sort(sessions[begin:])
		sessions = sessions[:begin+len(slices.Compact(sessions[begin:]))]
		if len(sessions) >= limit && i < len(ids)-1 {
			return sessions, id
		}
	}
	return sessions, 0
}

// addConn gives a connection its id and registers it.
func (s *Server) addConn(c *serverConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nextConnID++
	c.id = s.nextConnID
	s.conns[c.id] = c
	s.connsByLevel[attachedNone]++
}

func (s *Server) removeConn(c *serverConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c.id)
	s.connsByLevel[c.level]--
}

// SetGrant records who the stream's client is, for ConnList and for the budget. It must be called before Recv, Send or Relay.
func (st *Stream) SetGrant(g *wire.Grant) {
	st.grant = &wire.Grant{Identity: g.GetIdentity(), Allowed: g.GetAllowed(), Address: g.GetAddress()} // the worker changes g
	st.CountMemory(len(g.GetClaims()))
	identity := g.GetIdentity()
	if identity == "" {
		return
	}
	st.srv.mu.Lock()
	defer st.srv.mu.Unlock()
	if c, ok := st.conn.sessions[st]; ok {
		st.conn.sessions[st] = connSession{c.session, identity}
	}
}

// addSession records a stream's session. If the connection has
// as many sessions as it may, it ends the stream and reports false.
// Relay connections are shared by many clients, and only their streams are
// limited.
func (s *Server) addSession(st *Stream, session string, isWarm bool) bool {
	limit := st.conn.sessionsMax
	if isWarm {
		limit += st.conn.warmMax
	}
	s.mu.Lock()
	full := !st.conn.relayed && len(st.conn.sessions) >= limit
	if !full {
		st.conn.sessions[st] = connSession{session: session}
	}
	s.mu.Unlock()
	if full {
		s.counts.crowded.Add(1)
		st.Bye(
			wire.Code_CONNECTION_FULL,
			fmt.Sprintf("this connection carries %d sessions, which is the limit; use another for more", limit),
		)
	}
	return !full
}

// ConnCountsByProtocol returns the number of connections for each value of Conn.ALPN.
func (s *Server) ConnCountsByProtocol() map[string]int {
	counts := map[string]int{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		counts[c.alpn]++
	}
	return counts
}

func transportOf(qc MuxConn) *wire.Transport {
	s := qc.ConnectionStats()
	return &wire.Transport{
		MinRttUs:      uint64(s.MinRTT.Microseconds()),
		SmoothedRttUs: uint64(s.SmoothedRTT.Microseconds()),
		LatestRttUs:   uint64(s.LatestRTT.Microseconds()),
		BytesSent:     s.BytesSent,
		BytesReceived: s.BytesReceived,
		PacketsLost:   s.PacketsLost,
	}
}
