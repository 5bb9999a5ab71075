// Package redis serves clients that speak the Redis protocol, as session middleware
// does: RESP2 and RESP3, and the commands that a session store needs. The keys are in
// the cluster's replicated key space, so any node serves any key. See DESIGN.md.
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
)

// Config of a Server. Backend is required.
type Config struct {
	Backend Backend
	// Password is that of the user "default", which is also the user of clients that give no
	// name. Login decides about other users: it returns the prefix that their keys must have.
	// Without either, clients need no password. Login is asked again each second about the
	// credentials of open connections, and its refusal closes them, unless it is a timeout.
	Password string
	Login    func(user, password string) (prefix string, err error)
	// ClientsMax bounds the connections; default 10,000. One user with a prefix has three
	// quarters of them at most.
	ClientsMax int
	// HeldBytesMax bounds the memory that all connections hold for commands, replies and
	// subscriptions, beyond 64 KiB each; default 256 MiB. Past it the user with the most loses
	// its largest connection.
	HeldBytesMax int64
	// Patience is how long a command waits for the cluster before its client gets an error;
	// default one minute. An error makes Django log its user out, and other applications fail
	// the request. So it comes when web servers and proxies have given the request up.
	Patience time.Duration
	// Contended reports whether others than the user with a prefix write to the cluster. Then that
	// user is held to a share of the node's time; nil: never.
	Contended func(prefix string) bool
	// Applied returns the index of the last entry of the log that the state has. Subscribers returns
	// how many clients of all nodes have subscribed to each channel, and Channels which channels
	// with a prefix have some. An Agent needs none of these.
	Applied     func() uint64
	Subscribers func(channels []string) []int
	Channels    func(prefix string) []string
	// Now returns the time that points in time are compared with, as in EXPIREAT; default
	// time.Now.
	Now func() time.Time
	Log *slog.Logger
}

// open reports whether clients need no password.
func (c *Config) open() bool { return c.Password == "" && c.Login == nil }

// Server answers clients of the Redis protocol.
type Server struct {
	cfg    Config
	writer numbered
	held   atomic.Int64 // see memory.go
	ids    atomic.Int64
	// refused counts the clients that were too many.
	refused atomic.Uint64
	// commandCount counts commands, overworked those that needed too much work, and paced the nanoseconds
	// that requests were delayed.
	commandCount, overworked, paced atomic.Int64
	warnedHTTP                      rate.Sometimes
	started                         time.Time
	ctx                             context.Context // ends at Close
	stop                            context.CancelFunc
	// draining is set while clients are to go elsewhere.
	draining atomic.Pointer[drain]
	// closeBy is set while connections are closed at quiet moments: to when that ends.
	closeBy atomic.Pointer[time.Time]
	// runID is a new one at each start. StackExchange.Redis sends its scripts again when it changes.
	runID string
	// feed and audiences serve subscribers. agent is the backend, if that is one.
	feed      feed
	audiences audiences
	agent     *Agent

	mu        sync.Mutex
	listeners map[net.Listener]bool
	conns     map[*conn]bool
	users     map[string]*user // by prefix
	idle      []*user          // those without a connection, the longest idle first
	closed    bool
	wg        sync.WaitGroup
}

// drain is one request to the clients to go elsewhere.
type drain struct {
	number int64
	to     string // host:port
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
		cfg.Patience = time.Minute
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
	s.writer.backend = cfg.Backend
	if s.agent, _ = cfg.Backend.(*Agent); cfg.Subscribers == nil {
		s.cfg.Subscribers, s.cfg.Channels = s.Subscribers, s.Channels
	}
	if cfg.Login != nil {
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
			s.join(nc)
		case errors.Is(err, net.ErrClosed):
			return nil
		default: // for example: too many open files
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			s.cfg.Log.Warn("a client of the Redis port was not accepted", "err", err)
			time.Sleep(pause)
		}
	}
}

// join serves a connection on a goroutine of its own.
func (s *Server) join(nc net.Conn) {
	c := &conn{s: s, id: s.ids.Add(1), Conn: nc, since: time.Now(), batchMax: pendingMax}
	s.mu.Lock()
	full := len(s.conns) >= s.cfg.ClientsMax
	if s.closed || full {
		s.mu.Unlock()
		if full {
			s.refused.Add(1)
			_ = nc.SetWriteDeadline(time.Now().Add(time.Second))
			_, _ = nc.Write([]byte("-" + errClients + "\r\n"))
		}
		_ = nc.Close()
		return
	}
	s.conns[c] = true
	s.wg.Add(1)
	s.mu.Unlock()
	if s.cfg.open() {
		s.admit(c, "")
	}
	go c.serve()
}

func (s *Server) leave(c *conn) {
	_ = c.Close()
	c.sub.end()
	s.mu.Lock()
	c.count(evictedMark) // answers may still come
	delete(s.conns, c)
	s.release(c.user)
	s.mu.Unlock()
	s.wg.Done()
}

func (s *Server) warnHTTP(c *conn) {
	s.warnedHTTP.Do(func() {
		s.cfg.Log.Warn("a client sent HTTP to the Redis port and was disconnected: a web page may be attacking the port", "client", c.RemoteAddr())
	})
}

// Clients returns how many connections there are.
func (s *Server) Clients() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// Refused returns how many clients were turned away because there were too many.
func (s *Server) Refused() uint64 { return s.refused.Load() }

// Overworked returns how many commands were refused because they needed too much work.
func (s *Server) Overworked() uint64 { return uint64(s.overworked.Load()) }

// Paced returns for how long requests were delayed in all, because their users were ahead of their
// shares.
func (s *Server) Paced() time.Duration { return time.Duration(s.paced.Load()) }

func (s *Server) all() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]*conn, 0, len(s.conns))
	for c := range s.conns {
		list = append(list, c)
	}
	return list
}

const (
	// drainLook is how often a drain looks for clients that it can notify or close.
	drainLook = 20 * time.Millisecond
	// quietTime is how long a connection must have been idle to be closed, at first: it
	// shrinks to quietTimeMin within quietPatience, so that busy connections are closed at
	// one of their longer pauses.
	quietTime     = 40 * time.Millisecond
	quietTimeMin  = time.Millisecond
	quietPatience = 3 * time.Second
)

// Redirect asks the clients to connect to another node, where they can be asked: such a
// client finishes its commands, connects to the address to, and loses none. Clients that come
// later are asked as well. It returns after window, or early when stop is closed.
func (s *Server) Redirect(to string, window time.Duration, stop <-chan struct{}) {
	s.draining.Store(&drain{number: s.ids.Add(1), to: to, until: time.Now().Add(window)})
	s.every(window, stop, func() bool {
		for _, c := range s.all() {
			if c.mu.TryLock() { // else it is busy, or about to look by itself
				c.announce()
				c.mu.Unlock()
			}
		}
		return true
	})
}

// Drain stops accepting clients, and closes the connections at moments without a command. It
// returns early when stop is closed.
func (s *Server) Drain(stop <-chan struct{}) {
	s.stopAccepting()
	end := time.Now().Add(quietPatience)
	s.closeBy.Store(&end)
	for _, c := range s.all() {
		_ = c.SetReadDeadline(time.Now().Add(quietTime)) // it may wait for input already
	}
	s.every(quietPatience, stop, func() bool { return s.Clients() > 0 })
}

// quiet returns how long a connection must be idle now to be closed; 0: it is not.
func (s *Server) quiet() time.Duration {
	end := s.closeBy.Load()
	if end == nil {
		return 0
	}
	return max(quietTimeMin, time.Until(*end)*quietTime/quietPatience)
}

// Notified reports whether any client asked for notifications of maintenance.
func (s *Server) Notified() bool {
	return slices.ContainsFunc(s.all(), func(c *conn) bool { return c.notify.Load() })
}

// every calls fn until it returns false, for at most d.
func (s *Server) every(d time.Duration, stop <-chan struct{}, fn func() bool) {
	end, look := time.After(d), time.NewTicker(drainLook)
	defer look.Stop()
	for fn() {
		select {
		case <-look.C:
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

// Close stops accepting and closes all connections. Commands under way end with the
// backend's answers; see Wait.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.stop()
	s.stopAccepting()
	for _, c := range s.all() {
		_ = c.Close()
	}
}

// Wait returns when all connections have ended. Call it after Close, and after the
// backend has answered what was under way.
func (s *Server) Wait() { s.wg.Wait() }
