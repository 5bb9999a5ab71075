package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet"
)

// socket is a client's packet socket, with the QUIC connections on it. The
// operating system may close the socket: a phone does so when the program
// sleeps or a VPN starts. QUIC then ends all connections and dials no more, so
// the next dial makes a new socket. The first dial makes the first.
type socket struct {
	network env.Network

	mu     sync.Mutex
	packet net.PacketConn
	tr     rpcnet.Muxer
	closed bool
}

// open creates the packet socket. s.mu is held.
func (s *socket) open() error {
	packet, err := s.network.ListenPacket(":0")
	if err != nil {
		return fmt.Errorf("client: no packet socket: %w", err)
	}
	s.packet, s.tr = packet, rpcnet.CarrierOf(s.network).Muxer(packet, rpcnet.MuxerOptions{})
	return nil
}

// Dial implements dialer.
func (s *socket) Dial(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (rpcnet.MuxConn, error) {
	return s.dial(func(tr rpcnet.Muxer) (rpcnet.MuxConn, error) { return tr.Dial(ctx, to, conf, q) })
}

// DialEarly implements dialer.
func (s *socket) DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (rpcnet.MuxConn, error) {
	return s.dial(func(tr rpcnet.Muxer) (rpcnet.MuxConn, error) { return tr.DialEarly(ctx, to, conf, q) })
}

func (s *socket) dial(with func(rpcnet.Muxer) (rpcnet.MuxConn, error)) (rpcnet.MuxConn, error) {
	tr, err := s.renew(nil)
	if err != nil {
		return nil, err
	}
	qc, err := with(tr)
	if !errors.Is(err, net.ErrClosed) {
		return qc, err
	}
	if tr, err = s.renew(tr); err != nil {
		return nil, err
	}
	return with(tr)
}

// renew replaces the socket under the Muxer lost, unless that has been done,
// and returns the current Muxer.
func (s *socket) renew(lost rpcnet.Muxer) (rpcnet.Muxer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, net.ErrClosed
	}
	if s.tr != lost {
		return s.tr, nil
	}
	_ = s.closeLocked()
	err := s.open()
	return s.tr, err
}

// Close ends all connections without notice to their nodes.
func (s *socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	return s.closeLocked()
}

// closeLocked closes the Muxer and the socket, which may be closed already.
// s.mu is held.
func (s *socket) closeLocked() error {
	if s.tr == nil {
		return nil
	}
	err := s.tr.Close()
	if gone := s.packet.Close(); !errors.Is(gone, net.ErrClosed) {
		err = errors.Join(err, gone)
	}
	return err
}

// freshPorts makes each connection from a socket of its own, which it closes
// when the connection ends.
type freshPorts struct {
	network env.Network
	open    sync.WaitGroup // the sockets
}

// Dial implements rpcnet.Dialer.
func (f *freshPorts) Dial(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (rpcnet.MuxConn, error) {
	return f.dial(func(s *socket) (rpcnet.MuxConn, error) { return s.Dial(ctx, to, conf, q) })
}

// DialEarly implements rpcnet.Dialer.
func (f *freshPorts) DialEarly(ctx context.Context, to net.Addr, conf *tls.Config, q *quic.Config) (rpcnet.MuxConn, error) {
	return f.dial(func(s *socket) (rpcnet.MuxConn, error) { return s.DialEarly(ctx, to, conf, q) })
}

func (f *freshPorts) dial(with func(*socket) (rpcnet.MuxConn, error)) (rpcnet.MuxConn, error) {
	s := &socket{network: f.network}
	qc, err := with(s)
	if err != nil {
		_ = s.Close()
		return nil, err
	}
	f.open.Go(func() {
		<-qc.Context().Done()
		_ = s.Close()
	})
	return qc, nil
}

// wait waits until all sockets are closed. Their connections must have ended.
func (f *freshPorts) wait() { f.open.Wait() }
