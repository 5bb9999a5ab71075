// Package redis serves clients that speak the Redis protocol, as session middleware
// does: RESP2 and RESP3, and the commands that a session store needs. The keys are in
// the cluster's replicated key space, so any node serves any key. See DESIGN.md. The package is not a stable API.
package redis

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

const defaultPatience = time.Minute

// Config of a Server. Store is required.
type Config struct {
	Store Store
	// CheckClient, if set, decides about each connection, given its ends.
	CheckClient func(local, remote string) error
	// Password is the password of the user "default", which clients without a user name log in as.
	// Authenticate authenticates other users and returns the prefix that their keys must have. Without
	// either, clients need no password. Authenticate is called again each second for open connections; an
	// error other than a timeout closes them.
	Password     string
	Authenticate func(user, password string) (prefix string, err error)
	// ClientsMax bounds the connections; default 10,000. One user with a prefix
	// may have at most three quarters of them.
	ClientsMax int
	// HeldBytesMax bounds the memory that all connections hold for commands, replies and
	// subscriptions, beyond 64 KiB each; default 256 MiB. Past it the user with the most loses
	// its largest connection.
	HeldBytesMax int64
	// Budget, if set, counts each connection as unauthenticated until it has logged in.
	Budget *connlimit.Budget
	// Patience is how long a command waits for the cluster before its client gets an error; default
	// one minute. Some session stores take an error for a logout, so the default is long enough for
	// most web servers and proxies to abandon the request first.
	Patience time.Duration
	// Contended reports whether anyone but the user with this prefix writes to the cluster. If so,
	// that user is limited to a share of the node's time. If nil, no user is limited.
	Contended func(prefix string) bool
	// Applied returns the index of the last applied log entry. Subscribers returns each channel's
	// number of subscribers on all nodes, and Channels the subscribed channels with a prefix. An
	// Agent needs none of these.
	Applied     func() uint64
	Subscribers func(channels []string) []int
	Channels    func(prefix string) []string
	// Now is the clock for absolute deadlines, as in EXPIREAT; default time.Now.
	Now func() time.Time
	Log *slog.Logger
}

// needsNoPassword reports whether clients need no password.
func (c *Config) needsNoPassword() bool { return c.Password == "" && c.Authenticate == nil }

// Server answers clients of the Redis protocol.
type Server struct {
	cfg    Config
	writer sequencer
	held   atomic.Int64 // bytes of memory that all connections hold; see memory.go
	ids    atomic.Int64
	// refused counts the connections refused because of ClientsMax.
	refused atomic.Uint64
	// failed counts the commands that the node or the cluster refused, or whose outcome is unknown.
	failed atomic.Uint64
	// commandCount counts all commands, and paced the nanoseconds that requests were delayed.
	commandCount, paced atomic.Int64
	refusals            refusalLog
	warnedHTTP          rate.Sometimes
	started             time.Time
	ctx                 context.Context // ends at Close
	stop                context.CancelFunc
	// draining is set once clients are redirected to another node.
	draining atomic.Pointer[drain]
	// closeBy is the end of a drain, during which idle connections are closed; nil before a drain.
	closeBy atomic.Pointer[time.Time]
	// runID changes at each start. StackExchange.Redis resends its scripts when it changes.
	runID string
	// feed and audiences serve subscribers. agent is the store if that is an *Agent.
	feed      feed
	audiences audiences
	agent     *Agent

	mu        sync.Mutex
	listeners map[net.Listener]bool
	conns     map[*conn]bool
	users     map[string]*user // users by their key prefix
	idle      []*user          // users without a connection, the longest idle first
	closed    bool
	wg        sync.WaitGroup
}

// drain is one redirection of all clients to another node.
type drain struct {
	number int64
	to     string // host:port of the node that clients are sent to
	until  time.Time
}

// New returns a Server without a listener.
func New(cfg Config) *Server {
	if cfg.ClientsMax == 0 {
		cfg.ClientsMax = 10_000
	}
	if cfg.HeldBytesMax == 0 {
		cfg.HeldBytesMax = 256 << 20
	}
	if cfg.Patience == 0 {
		cfg.Patience = defaultPatience
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Applied == nil {
		cfg.Applied = func() uint64 { return 0 }
	}
	s := &Server{cfg: cfg, runID: rand.Text(), listeners: map[net.Listener]bool{}, conns: map[*conn]bool{}, users: map[string]*user{}}
	s.started, s.warnedHTTP.Interval = time.Now(), time.Minute
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.writer.store = cfg.Store
	s.refusals = refusalLog{names: refusalNames(), log: cfg.Log, now: cfg.Now, byName: map[string]refusalCount{}}
	if s.agent, _ = cfg.Store.(*Agent); s.agent != nil {
		s.wg.Go(s.reportRefusals)
	}
	if cfg.Subscribers == nil {
		s.cfg.Subscribers, s.cfg.Channels = s.CountSubscribers, s.SubscribedChannels
	}
	if cfg.Authenticate != nil {
		s.wg.Go(s.watchLogins)
	}
	return s
}

// Serve accepts clients until l or the server is closed; then it returns nil.
func (s *Server) Serve(l net.Listener) error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return l.Close()
	}
	s.listeners[l] = true
	s.mu.Unlock()
	for pause := time.Duration(0); ; {
		nc, err := l.Accept()
		switch {
		case err == nil:
			pause = 0
			s.startConn(nc)
		case errors.Is(err, net.ErrClosed):
			return nil
		default: // for example: too many open files
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			s.cfg.Log.Warn("a client of the Redis port was not accepted", "err", err)
			time.Sleep(pause)
		}
	}
}

// startConn serves a connection on a goroutine of its own.
func (s *Server) startConn(nc net.Conn) {
	if check := s.cfg.CheckClient; check != nil {
		if err := check(nc.LocalAddr().String(), nc.RemoteAddr().String()); err != nil {
			s.refused.Add(1)
			_ = nc.SetDeadline(time.Now().Add(time.Second))
			_, _ = nc.Write([]byte("-DENIED " + err.Error() + "\r\n"))
			_ = nc.Close()
			return
		}
	}
	c := &conn{s: s, id: s.ids.Add(1), Conn: nc, since: time.Now(), batchMax: pendingMax}
	c.out.onUnsupported = func(u unsupported) { s.refusals.add(u.name, 1) }
	if !c.countAsUnauthenticated() {
		_ = nc.Close()
		return
	}
	s.mu.Lock()
	full := len(s.conns) >= s.cfg.ClientsMax
	if s.closed || full {
		s.mu.Unlock()
		c.holding.Release()
		if full {
			s.refused.Add(1)
			_ = nc.SetDeadline(time.Now().Add(time.Second)) // with TLS, the write first reads a handshake
			_, _ = nc.Write([]byte("-" + errClients + "\r\n"))
		}
		_ = nc.Close()
		return
	}
	s.conns[c] = true
	s.wg.Add(1)
	s.mu.Unlock()
	if s.cfg.needsNoPassword() {
		s.assignConnToUser(c, "")
	}
	go c.serve()
}

func (s *Server) closeAndRemoveConn(c *conn) {
	_ = c.Close()
	c.holding.Release()
	c.sub.removeSubscriptions()
	s.mu.Lock()
	c.addHeldBytes(evictedMark) // stop counting its memory: answers may still arrive
	delete(s.conns, c)
	s.releaseUserConn(c.user)
	s.mu.Unlock()
	s.wg.Done()
}

func (s *Server) warnHTTP(c *conn) {
	s.warnedHTTP.Do(func() {
		s.cfg.Log.Warn(
			"a client sent HTTP to the Redis port and was disconnected: a web page may be attacking the port",
			"client", c.RemoteAddr(),
		)
	})
}

// ClientCount returns how many connections there are.
func (s *Server) ClientCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// ClientsRefused returns how many clients were turned away because there were too many.
func (s *Server) ClientsRefused() uint64 { return s.refused.Load() }

// CommandCounts returns how many commands have arrived, and how many of them the node or the cluster
// refused or did not answer in time.
func (s *Server) CommandCounts() (all, failed uint64) {
	return uint64(s.commandCount.Load()), s.failed.Load()
}

// TotalPacingDelay returns the total time for which requests were delayed because their
// users exceeded their shares.
func (s *Server) TotalPacingDelay() time.Duration { return time.Duration(s.paced.Load()) }

func (s *Server) listConns() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]*conn, 0, len(s.conns))
	for c := range s.conns {
		list = append(list, c)
	}
	return list
}

const (
	// drainInterval is how often a drain checks for clients to notify or close.
	drainInterval = 20 * time.Millisecond
	// quietTime is how long a connection must be idle before a drain closes it.
	// It shrinks to quietTimeMin over drainTimeout, so that busy connections are
	// closed during one of their longer pauses.
	quietTime    = 40 * time.Millisecond
	quietTimeMin = time.Millisecond
	drainTimeout = 3 * time.Second
)

// RedirectClients sends a MOVING notification with the address to, to current and new clients
// that have enabled notifications. Such a client finishes its commands and reconnects without
// losing any. RedirectClients returns after window, or when stop is closed.
func (s *Server) RedirectClients(to string, window time.Duration, stop <-chan struct{}) {
	s.draining.Store(&drain{number: s.ids.Add(1), to: to, until: time.Now().Add(window)})
	s.repeatFor(window, stop, func() bool {
		for _, c := range s.listConns() {
			if c.mu.TryLock() { // otherwise the connection is busy and will announce the drain itself
				c.announceDrain()
				c.mu.Unlock()
			}
		}
		return true
	})
}

// Drain stops accepting clients, and closes each connection when it is idle. It
// returns early when stop is closed. A node waits for at most drainTimeout. An agent also
// waits for the commands that the cluster has yet to answer, because its clients do not retry them.
func (s *Server) Drain(stop <-chan struct{}) {
	s.stopAccepting()
	end := time.Now().Add(drainTimeout)
	s.closeBy.Store(&end)
	for _, c := range s.listConns() {
		_ = c.SetReadDeadline(time.Now().Add(quietTime)) // wake the connection, which may already be blocked in Read
	}
	limit := drainTimeout
	if s.agent != nil {
		limit += s.cfg.Patience
	}
	s.repeatFor(limit, stop, func() bool { return s.ClientCount() > 0 })
}

// CloseClients closes the connections that are open now.
func (s *Server) CloseClients() {
	for _, c := range s.listConns() {
		go c.Close() // closing a TLS connection may block
	}
}

// drainIdleTimeout returns the idle time after which a connection is now closed, or 0 outside a
// drain.
func (s *Server) drainIdleTimeout() time.Duration {
	end := s.closeBy.Load()
	if end == nil {
		return 0
	}
	return max(quietTimeMin, time.Until(*end)*quietTime/drainTimeout)
}

// HasMaintNotificationClients reports whether any client has enabled maintenance notifications.
func (s *Server) HasMaintNotificationClients() bool {
	return slices.ContainsFunc(s.listConns(), func(c *conn) bool { return c.notify.Load() })
}

// repeatFor calls fn until it returns false, for at most d.
func (s *Server) repeatFor(d time.Duration, stop <-chan struct{}, fn func() bool) {
	end, ticker := time.After(d), time.NewTicker(drainInterval)
	defer ticker.Stop()
	for fn() {
		select {
		case <-ticker.C:
		case <-end:
			return
		case <-stop:
			return
		}
	}
}

func (s *Server) stopAccepting() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.listeners {
		_ = l.Close()
		delete(s.listeners, l)
	}
}

// Close stops accepting and closes all connections. Pending commands end when the store answers;
// see Wait.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.stop()
	s.stopAccepting()
	for _, c := range s.listConns() {
		_ = c.Close()
	}
}

// Wait returns when all connections have ended. Call it after Close, and after the store has
// answered all pending commands.
func (s *Server) Wait() { s.wg.Wait() }
