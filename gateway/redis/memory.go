package redis

import (
	"cmp"
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// Each connection counts the memory that it holds: input, commands, answers, unread replies and
// subscriptions. If the total exceeds Config.HeldBytesMax, the user with the most memory loses its
// largest connection, rather than the client that allocates next. Before that point, pipelines run
// in smaller batches.

const (
	// freeBytes is the memory that a connection may hold without counting towards the limit.
	freeBytes = 64 << 10
	// unauthenticatedBytes is the memory of a connection that has not logged in, with the buffers that held does not include.
	unauthenticatedBytes = 112 << 10
	// evictedMark is added to conn.held when a connection is evicted or closed. It is so
	// negative that the count stays below 0, which marks the connection.
	evictedMark = math.MinInt64 / 4
	// Approximate sizes of these objects, excluding their text.
	spanBytes, keyReplyBytes, subscriptionBytes = 16, 128, 128
)

var errEvicted = wire.Errorf(wire.Code_OVERLOADED, "the connection held too much memory")

// countAsUnauthenticated counts a new connection in Config.Budget, if it must log in. It reports false if there is no space.
func (c *conn) countAsUnauthenticated() (ok bool) {
	if c.s.cfg.needsNoPassword() {
		return true
	}
	c.holding, ok = c.s.cfg.Budget.Add(connlimit.Conn{
		Address: connlimit.AddressOf(c.RemoteAddr().String()), Bytes: unauthenticatedBytes, HasFile: true, Evict: func() { _ = c.Close() },
	})
	return ok
}

// addHeldBytes adds n bytes to c.held. It returns the server's new total if that changed, and 0
// otherwise. Any goroutine may call it.
func (c *conn) addHeldBytes(n int64) (total int64) {
	now := c.held.Add(n)
	if more := max(now, freeBytes) - max(now-n, freeBytes); more != 0 {
		return c.s.held.Add(more)
	}
	return 0
}

// chargeMemory counts n bytes more, or fewer if n is negative. It reports false if c is evicted:
// then the caller ends the connection.
func (c *conn) chargeMemory(n int) bool {
	c.holding.Grow(n)
	if n != 0 && c.addHeldBytes(int64(n)) > c.s.cfg.HeldBytesMax && n > 0 {
		c.s.evictLargestConns(c)
	}
	return !c.isEvicted()
}

// updateMemoryCharge sets *part, a component of c.held, to now bytes, and charges the difference.
func (c *conn) updateMemoryCharge(part *int, now int) bool {
	n := now - *part
	*part = now
	return c.chargeMemory(n)
}

func (c *conn) isEvicted() bool { return c.held.Load() < 0 }

// evictLargestConns closes the connections that hold the most memory until the total is within
// the limit. If it evicts caller, the caller must close that connection.
func (s *Server) evictLargestConns(caller *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.held.Load() > s.cfg.HeldBytesMax {
		c, held := s.findLargestConn(caller)
		if c == nil {
			return
		}
		c.addHeldBytes(evictedMark)
		s.wg.Go(func() { // in the background, because logging and closing a TLS connection may block
			s.cfg.Log.Warn(
				"clients of the Redis port hold too much memory: the one with the most was disconnected",
				"client", c.RemoteAddr(),
				"bytes", held,
			)
			if c != caller {
				_ = c.Close()
			}
		})
	}
}

// findLargestConn returns the connection to evict and its bytes, nil if there is none. s.mu is held.
func (s *Server) findLargestConn(caller *conn) (largest *conn, bytes int64) {
	byUser := map[*user]int64{}
	for c := range s.conns {
		byUser[c.user] += max(c.held.Load()-freeBytes, 0)
	}
	for c := range s.conns {
		// Closing a connection does not free its commands that are waiting for the
		// cluster.
		n := c.held.Load()
		if n <= freeBytes || c != caller && c.awaits.Load() && c.user == caller.user {
			continue
		}
		if largest == nil || cmp.Or(cmp.Compare(byUser[c.user], byUser[largest.user]), cmp.Compare(n, bytes)) > 0 {
			largest, bytes = c, n
		}
	}
	return largest, bytes
}

// chargeInputMemory counts the memory of c's buffered input and transaction.
func (c *conn) chargeInputMemory() bool {
	n := bytesIfLarge(cap(c.in.buf)) + bytesIfLarge(spanBytes*cap(c.in.spans)) + c.tx.watchedBytes + c.tx.queuedBytes
	return c.updateMemoryCharge(&c.input, n)
}

// chargeOutputMemory counts the replies that are not sent yet. c.mu is held.
func (c *conn) chargeOutputMemory() bool {
	return c.updateMemoryCharge(&c.output, bytesIfLarge(cap(c.out.b)))
}

// bytesIfLarge returns n if it exceeds bufferKeepBytes, and 0 otherwise.
func bytesIfLarge(n int) int {
	if n <= bufferKeepBytes {
		return 0
	}
	return n
}

// chargeTaskMemory charges n bytes to the connection until the task's reply is written.
func (c *conn) chargeTaskMemory(t *task, n int) bool {
	t.held += n
	return c.chargeMemory(n)
}

// releaseTaskMemory subtracts the task's memory from the connection's count, once its reply is
// written.
func (c *conn) releaseTaskMemory(t *task) {
	c.chargeMemory(-t.held)
	t.held, t.replies = 0, nil
}

func commandBytes(args [][]byte) (n int) {
	for _, a := range args {
		n += argBytes + len(a)
	}
	return n
}

func repliesBytes(replies []*wire.KeyReply) (n int) {
	for _, r := range replies {
		n += keyReplyBytes + len(r.GetValue()) + repliesBytes(r.GetItems())
	}
	return n
}
