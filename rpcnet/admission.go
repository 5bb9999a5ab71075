package rpcnet

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
)

// Handshake admission. A handshake costs about a millisecond of processor time,
// which is wasted if the client times out. If more handshakes start than the
// processors can finish, all slow down until none finishes in time. So a node
// starts only as many as it has processors for, and refuses the rest at once.
// That costs almost nothing, and the clients retry.
//
// A handshake holds a slot from its first packet until QUIC returns its
// connection from Accept, which needs no response from the client. A slot
// expires after a second, so a client that sends only half of its hello cannot
// hold it. Beyond HandshakesUnverifiedMax pending handshakes, only clients with
// a validated address get a slot.
const (
	// handshakesPerProcessor is how many handshakes may wait for each processor. That many
	// keep it busy for about 50 ms: longer than the node's own pauses, shorter than any
	// client's timeout.
	handshakesPerProcessor = 64
	// acceptors is the number of goroutines that call Accept. quic-go queues only
	// 32 connections, and refuses more after their handshake work has been done.
	// The acceptors and that queue together hold more connections than there are
	// slots, so that this does not happen.
	acceptors = 256
)

// HandshakesWaitingMaxDefault returns the default limit of handshakes that wait
// for a processor.
func HandshakesWaitingMaxDefault() int {
	return min(acceptors, handshakesPerProcessor*runtime.GOMAXPROCS(0))
}

// tokenBucket allows perSecond events per second, with a burst of the same
// size.
type tokenBucket struct {
	perSecond, tokens float64
	at                time.Duration
	begun             bool
}

func (b *tokenBucket) takeToken(now time.Duration) bool {
	if !b.begun {
		b.begun, b.tokens, b.at = true, b.perSecond, now
	}
	b.tokens = min(b.perSecond, b.tokens+b.perSecond*max(0, now-b.at).Seconds())
	b.at = now
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}

// handshake is the state of an admitted handshake, stored in its connection's
// context.
type handshake struct {
	slot             uint64
	waiting, pending atomic.Bool // waiting: it holds an admission slot; pending: it has not finished
}

type handshakeKey struct{}

// admitBeforeHandshake counts a connection before its handshake, or refuses it if a limit is
// reached. A refusal costs neither a key exchange nor a goroutine.
func (s *Server) admitBeforeHandshake(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	ip := hostOf(info.RemoteAddr)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.cfg.Clock.Now()
	if s.closing || s.connCount >= s.cfg.ConnsMax || s.addresses[ip] >= s.cfg.ConnsPerIPMax || !s.handshakeRate.takeToken(now) {
		s.counts.refused.Add(1)
		return nil, errors.New("too many connections")
	}
	slot, ok := s.slots.Acquire(now)
	if !ok {
		s.counts.refused.Add(1)
		return nil, errors.New("too many handshakes at once")
	}
	s.countConn(ip, 1)
	if info.AddrVerified {
		s.counts.verified.Add(1)
	}
	s.handshakes.Add(1)
	h := &handshake{slot: slot}
	h.waiting.Store(true)
	h.pending.Store(true)
	context.AfterFunc(ctx, func() {
		s.handshakeDone(h)
		if e, ok := errors.AsType[*quic.TransportError](context.Cause(ctx)); ok && !e.Remote && e.ErrorCode == quic.ConnectionRefused {
			s.counts.overflown.Add(1)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.releaseHandshakeSlot(h)
		s.countConn(ip, -1)
	})
	return context.WithValue(ctx, handshakeKey{}, h), nil
}

// handshakeOf returns the handshake state of an accepted connection.
func handshakeOf(qc MuxConn) *handshake {
	h, _ := qc.Context().Value(handshakeKey{}).(*handshake)
	return h
}

// releaseHandshakeSlot releases the handshake's slot, once. s.mu is held.
func (s *Server) releaseHandshakeSlot(h *handshake) {
	if h != nil && h.waiting.CompareAndSwap(true, false) {
		s.slots.Release(h.slot)
	}
}

func (s *Server) handshakeDone(h *handshake) {
	if h != nil && h.pending.CompareAndSwap(true, false) {
		s.handshakes.Add(-1)
	}
}
