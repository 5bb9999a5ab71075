package web

import (
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// pendingBytesMax is how much a socket buffers before Write blocks.
const pendingBytesMax = 32 << 10

// socket is a TCP connection, possibly below TLS. After the WebSocket upgrade,
// Write blocks only if the client does not read: it writes as much as the
// kernel accepts at once, and buffers the rest for another goroutine to write.
type socket struct {
	net.Conn
	onRefusal func(wire.Code)
	release   func()
	workers   *sync.WaitGroup
	raw       syscall.RawConn // nil before the upgrade

	isProxy bool      // the peer is a trusted proxy
	since   time.Time // when it was accepted
	holding *connlimit.Holding
	input   serverInput
	http2   *http2Conn // nil unless the client has chosen HTTP/2

	mu      sync.Mutex
	changed sync.Cond
	pending []byte
	buffer  connlimit.Gauge // of pending
	trying  bool
	err     error // error of a failed write
}

func (s *socket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	s.input.addRead(n)
	return n, err
}

func (s *socket) Close() error {
	s.release()
	s.holding.Release()
	return s.Conn.Close()
}

// abort breaks the connection. Its server then calls Close.
func (s *socket) abort() { _ = s.Conn.Close() }

// startBufferedWrites switches to buffered writes. It must be called before other
// goroutines write.
func (s *socket) startBufferedWrites() {
	s.changed.L = &s.mu
	if c, ok := s.Conn.(syscall.Conn); ok {
		s.raw, _ = c.SyscallConn() // if this fails, writes block
	}
}

// beginTryWrite reports whether the buffer is empty. If so, no Write blocks
// until endTryWrite.
func (s *socket) beginTryWrite() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.raw == nil || s.trying || len(s.pending) > 0 {
		return false
	}
	s.trying = true
	return true
}

func (s *socket) endTryWrite() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trying = false
}

func (s *socket) Write(b []byte) (int, error) {
	if s.raw == nil {
		defer s.input.noteWrite()
		return s.Conn.Write(b)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.pending) > pendingBytesMax && !s.trying && s.err == nil {
		s.changed.Wait()
	}
	if s.err != nil {
		return 0, s.err
	}
	sent := 0
	if len(s.pending) == 0 {
		if sent, s.err = s.writeNonBlocking(b); s.err != nil {
			return sent, s.err
		}
	}
	if sent < len(b) {
		if len(s.pending) == 0 {
			s.workers.Go(s.writePending)
		}
		s.pending = append(s.pending, b[sent:]...)
		s.buffer.Set(s.holding, cap(s.pending))
	}
	return len(b), nil
}

// writeNonBlocking writes as much as the kernel accepts without blocking.
func (s *socket) writeNonBlocking(b []byte) (sent int, err error) {
	broken := s.raw.Write(func(fd uintptr) bool {
		sent, err = syscall.Write(int(fd), b)
		return true
	})
	if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EINTR) {
		err = nil
	}
	return max(sent, 0), errors.Join(broken, err)
}

func (s *socket) writePending() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.pending) > 0 && s.err == nil {
		b := s.pending
		s.mu.Unlock()
		n, err := s.Conn.Write(b)
		s.mu.Lock()
		s.pending, s.err = s.pending[n:], err
		s.changed.Broadcast()
	}
	if len(s.pending) == 0 {
		s.pending = nil // free the buffer
		s.buffer.Set(s.holding, 0)
	}
}
