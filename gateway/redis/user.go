package redis

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// user holds the state that one user's connections share at this gateway, isolated from other users.
// Users with the same prefix have the same rights and count as one.
type user struct {
	s      *Server
	prefix string // prefix that the user's keys and channels must have; empty allows all

	// light and heavy admit its requests to the cluster. They are separate, so that ordinary
	// requests do not wait for the pause behind an expensive request.
	light, heavy *workGate
	// commands paces the gateway's own work for the user's commands, and deliveries the work for its
	// subscribers. processors bounds its concurrent scripts, and matchers its concurrent long
	// pattern matches, which scripts may wait for.
	commands, deliveries cpuPacer
	processors, matchers chan struct{}

	scripts  scripts
	audience audience
	listing  sync.Mutex // serializes its listings of the channels of all nodes

	// checkedAt and wasContended cache the result of Config.Contended.
	checkedAt    atomic.Int64
	wasContended atomic.Bool

	connections          int // guarded by s.mu
	logins, commandCount atomic.Int64
}

func newUser(s *Server, prefix string) *user {
	half := max(runtime.GOMAXPROCS(0)/2, 1)
	u := &user{
		s:          s,
		prefix:     prefix,
		light:      newWorkGate(),
		heavy:      newWorkGate(),
		processors: make(chan struct{}, half),
		matchers:   make(chan struct{}, half),
	}
	_, _, _ = u.scripts.compileAndCache([]byte(deleteIfScript)) // preloaded, because phpredis runs this script by hash without loading it
	return u
}

// contendedCache is how long a result of Config.Contended is used.
const contendedCache = 10 * time.Millisecond

// othersAreWriting reports whether others write to the cluster. Only then is the user paced.
func (u *user) othersAreWriting() bool {
	if u.s.cfg.Contended == nil {
		return false
	}
	now := int64(time.Since(u.s.started))
	at := u.checkedAt.Load()
	if (at == 0 || now-at > int64(contendedCache)) && u.checkedAt.CompareAndSwap(at, now) {
		u.wasContended.Store(u.s.cfg.Contended(u.prefix))
	}
	return u.wasContended.Load()
}

// isPaced reports whether the user's requests are paced, here or at the nodes of an agent.
func (u *user) isPaced() bool {
	return u.othersAreWriting() || u.s.agent != nil && u.s.agent.paced.Load()
}

// chargeWorkAndWait accounts for work of the gateway itself, and waits if the user is ahead of
// its share.
func (u *user) chargeWorkAndWait(p *cpuPacer, work int) {
	if work > 0 && u.othersAreWriting() {
		p.addPause(min(time.Duration(uint64(work)*localPauseFactor()), pauseMax))
		if delay := p.remainingPause(); delay > 0 {
			u.s.paced.Add(int64(delay))
			p.wait(u.s.ctx)
		}
	}
}

// weighLongWork returns the work to charge for an uninterrupted computation. Computations of milliseconds
// delay other users' goroutines, so they cost up to 16 times more.
func weighLongWork(work int) int { return work * min(max(work/1_000_000, 1), 16) }

// runCPUWork runs fn, which may take milliseconds and returns its work, on one of the user's
// processors. fn must not call runCPUWork.
func (u *user) runCPUWork(fn func() (work int)) {
	u.processors <- struct{}{}
	defer func() { <-u.processors }()
	u.chargeWorkAndWait(&u.commands, weighLongWork(fn()))
}

// idleUsersMax bounds the users without a connection whose scripts and pauses are remembered.
const idleUsersMax = 64

// assignConnToUser makes c a connection of the user with a prefix. It reports false if that user
// has too many: an application that leaks connections must leave some to the others.
func (s *Server) assignConnToUser(c *conn, prefix string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.users[prefix]
	switch {
	case u == nil:
		u = newUser(s, prefix)
		s.users[prefix] = u
	case u == c.user:
		return true
	case prefix != "" && u.connections >= s.cfg.ClientsMax*3/4:
		s.refused.Add(1)
		return false
	case u.connections == 0:
		s.idle = slices.DeleteFunc(s.idle, func(other *user) bool { return other == u })
	}
	u.connections++
	u.logins.Add(1)
	s.releaseUserConn(c.user)
	c.user = u
	return true
}

// releaseUserConn decrements the connection count of u, which may be nil. s.mu is held.
func (s *Server) releaseUserConn(u *user) {
	if u == nil {
		return
	}
	if u.connections--; u.connections > 0 {
		return
	}
	if s.idle = append(s.idle, u); len(s.idle) > idleUsersMax {
		delete(s.users, s.idle[0].prefix)
		s.idle = slices.Delete(s.idle, 0, 1)
	}
}
