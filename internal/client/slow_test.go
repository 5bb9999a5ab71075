package client

import (
	"bytes"
	"net"
	"testing"
	"time"
)

// slowNet delays what the client sends.
type slowNet struct {
	blockNet
	delay time.Duration
}

type slowConn struct {
	net.PacketConn
	delay time.Duration
}

func (n *slowNet) ListenPacket(addr string) (net.PacketConn, error) {
	pc, err := n.blockNet.ListenPacket(addr)
	return slowConn{pc, n.delay}, err
}

func (c slowConn) WriteTo(b []byte, to net.Addr) (int, error) {
	b = bytes.Clone(b)
	time.AfterFunc(c.delay, func() { _, _ = c.PacketConn.WriteTo(b, to) })
	return len(b), nil
}

// TestSlowNetwork: a client connects though a packet takes longer than the client waits for
// an answer elsewhere.
func TestSlowNetwork(t *testing.T) {
	cl := newFakeCluster(t, 1, nil)
	c := dialFake(t, func(cfg *ClientConfig) {
		cfg.DialTimeout, cfg.ResponseTimeout, cfg.Network = 50*ms, 50*ms, &slowNet{delay: 150 * ms}
	}, cl.nodes[0])
	openFake(t, c, "")
	if limit := c.pool.DialTimeout("another:1", false); limit < 150*ms {
		t.Errorf("a dial to the next node may take %v", limit)
	}
}
