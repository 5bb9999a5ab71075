package demo

import (
	"context"
	"errors"
	"net"
)

// singleAddrNetwork is a network on which a client can reach only one address. Packets to all other
// addresses are dropped, as by a firewall.
type singleAddrNetwork struct{ addr string }

func (o singleAddrNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	to, err := net.ResolveUDPAddr("udp", o.addr)
	if err != nil {
		return nil, err
	}
	c, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, err
	}
	return &singleAddrConn{c, c.(*net.UDPConn), to}, nil
}

var errNoStreams = errors.New("this network supports only UDP")

func (singleAddrNetwork) Listen(string) (net.Listener, error)            { return nil, errNoStreams }
func (singleAddrNetwork) Dial(context.Context, string) (net.Conn, error) { return nil, errNoStreams }

type singleAddrConn struct {
	net.PacketConn
	udp *net.UDPConn
	to  *net.UDPAddr
}

// SetReadBuffer and SetWriteBuffer let quic-go enlarge the socket's buffers.
func (c *singleAddrConn) SetReadBuffer(bytes int) error  { return c.udp.SetReadBuffer(bytes) }
func (c *singleAddrConn) SetWriteBuffer(bytes int) error { return c.udp.SetWriteBuffer(bytes) }

func (c *singleAddrConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	if u, ok := addr.(*net.UDPAddr); ok && u.Port == c.to.Port && u.IP.Equal(c.to.IP) {
		return c.PacketConn.WriteTo(p, addr)
	}
	return len(p), nil
}
