package client

import (
	"context"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/baton-cluster/baton/internal/env"
)

// refusingNet refuses to send as many packets of connections as refuse says.
type refusingNet struct {
	env.OSNetwork
	refuse atomic.Int32
}

type refusingConn struct {
	*net.UDPConn
	of *refusingNet
}

func (n *refusingNet) ListenPacket(string) (net.PacketConn, error) {
	pc, err := n.OSNetwork.ListenPacket("127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return refusingConn{pc.(*net.UDPConn), n}, nil
}

func (c refusingConn) WriteMsgUDP(b, oob []byte, addr *net.UDPAddr) (n, oobn int, err error) {
	const longHeader = 0x80 // marks handshake packets
	if b[0]&longHeader == 0 && c.of.refuse.Add(-1) >= 0 {
		return 0, 0, &net.OpError{Op: "write", Net: "udp", Err: os.NewSyscallError("sendmsg", syscall.EPERM)}
	}
	return c.UDPConn.WriteMsgUDP(b, oob, addr)
}

// TestRefusedPacketsAreLost: a connection survives that the system does not send some of its
// packets.
func TestRefusedPacketsAreLost(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	network := &refusingNet{}
	c := dialFake(t, func(cfg *ClientConfig) { untimed(cfg); cfg.Network = network }, cl.nodes[0])
	s := openFake(t, c, "")
	network.refuse.Store(2)
	if _, err := s.Call(context.Background(), "w", []byte("x")); err != nil {
		t.Fatal(err)
	}
	if n := c.Stats().Full; n != 1 || network.refuse.Load() > 0 {
		t.Errorf("%d connections; %d packets are still to be refused", n, network.refuse.Load())
	}
}
