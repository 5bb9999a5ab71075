package rpcnet

import (
	"context"
	"errors"
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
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
// a validated address get a slot. The last eighth of the slots, and of the rate of
// handshakes, is kept for addresses that have begun only a few in this second.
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
	// fewHandshakes is how many handshakes in a second an address may begin from the reserves.
	fewHandshakes = 4
	// reserveDivisor makes an eighth of a limit its reserve.
	reserveDivisor = 8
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

func (b *tokenBucket) takeToken(now time.Duration) bool { return b.takeTokenAbove(now, 0) }

// takeTokenAbove takes a token if that leaves at least reserve tokens.
func (b *tokenBucket) takeTokenAbove(now time.Duration, reserve float64) bool {
	if !b.begun {
		b.begun, b.tokens, b.at = true, b.perSecond, now
	}
	b.tokens = min(b.perSecond, b.tokens+b.perSecond*max(0, now-b.at).Seconds())
	b.at = now
	if b.tokens < 1+reserve {
		return false
	}
	b.tokens--
	return true
}

// handshakeRate limits the new connections of all addresses together, with a reserve for those that connect rarely.
type handshakeRate struct {
	bucket tokenBucket
	since  time.Duration  // the beginning of this second
	recent map[string]int // the connections in this second, by address
}

// take counts a connection, unless the rate is used up for its address. isRare reports that the address may use reserves.
func (r *handshakeRate) take(now time.Duration, address string) (isRare, ok bool) {
	if r.recent == nil || now-r.since >= time.Second {
		r.since = now
		r.recent = map[string]int{}
	}
	isRare = r.recent[address] < fewHandshakes
	reserve := r.bucket.perSecond / reserveDivisor
	if isRare {
		reserve = 0
	}
	if !r.bucket.takeTokenAbove(now, reserve) {
		return isRare, false
	}
	r.recent[address]++
	return isRare, true
}

// unverifiedAddress is the address of all QUIC connections whose sender has not proved its own. Otherwise a forged sender
// would use up the share of another.
const unverifiedAddress = "unverified"

// needsVerifiedAddress reports whether a new client must first prove its address.
func (s *Server) needsVerifiedAddress(net.Addr) bool {
	return s.handshakes.Load() >= int64(s.cfg.HandshakesUnverifiedMax) || s.cfg.Budget.IsCrowded()
}

// handshake is the state of an admitted handshake, stored in its connection's
// context.
type handshake struct {
	slot             uint64
	waiting, pending atomic.Bool // waiting: it holds an admission slot; pending: it has not finished
	holding          *connlimit.Holding
	unread           *unreadFrames   // set by traceUnreadFrames
	evicted          context.Context // ends when the budget has evicted the connection
}

type handshakeKey struct{}

// admitBeforeHandshake counts a connection before its handshake, or refuses it if a limit is
// reached. A refusal costs neither a key exchange nor a goroutine.
func (s *Server) admitBeforeHandshake(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	ip := hostOf(info.RemoteAddr)
	address := connlimit.AddressOf(info.RemoteAddr.String())
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.cfg.Clock.Now()
	isRare, ok := s.handshakeRate.take(now, address)
	if !ok || s.closing || s.connCount >= s.cfg.ConnsMax || s.addresses[ip] >= s.cfg.ConnsPerIPMax {
		s.countRefusedConn()
		return nil, errors.New("too many connections")
	}
	slot, ok := s.slots.Acquire(now)
	if ok && !isRare && s.slots.Free() < s.slots.Max/reserveDivisor {
		s.slots.Release(slot)
		ok = false
	}
	if !ok {
		s.countRefusedConn()
		return nil, errors.New("too many handshakes at once")
	}
	if !info.AddrVerified {
		address = unverifiedAddress
	}
	evicted, evict := context.WithCancel(context.Background())
	holding, ok := s.cfg.Budget.Add(connlimit.Conn{Address: address, Bytes: quicConnBytes, Evict: evict})
	if !ok {
		s.slots.Release(slot)
		s.countRefusedConn()
		return nil, connlimit.ErrNoSpace
	}
	s.countConn(ip, 1)
	if info.AddrVerified {
		s.counts.verified.Add(1)
	}
	s.handshakes.Add(1)
	h := &handshake{slot: slot, holding: holding, evicted: evicted}
	h.waiting.Store(true)
	h.pending.Store(true)
	context.AfterFunc(ctx, func() {
		holding.Release()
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
