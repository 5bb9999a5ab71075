package client

import (
	"context"
	"net"
	"sync"
	"testing"
)

// takenNet keeps its sockets, so that a test can take them away.
type takenNet struct {
	blockNet
	mu    sync.Mutex
	socks []net.PacketConn
}

func (n *takenNet) ListenPacket(addr string) (net.PacketConn, error) {
	pc, err := n.blockNet.ListenPacket(addr)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.socks = append(n.socks, pc)
	return pc, err
}

func (n *takenNet) take() {
	n.mu.Lock()
	defer n.mu.Unlock()
	_ = n.socks[len(n.socks)-1].Close()
}

// TestSocketIsTaken: a session goes on after the system has closed the client's socket,
// each time.
func TestSocketIsTaken(t *testing.T) {
	cl := newFakeCluster(t, 2, nil)
	network := &takenNet{}
	s := openFake(t, dialFake(t, func(cfg *ClientConfig) { cfg.Network = network }, cl.nodes...), "")
	for range 2 {
		writeMany(t, s, "w", 1, nil)
		network.take()
		if _, err := s.Call(context.Background(), "w", []byte("after")); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range cl.nodes {
		n.crash() // else it waits for the end of connections that the client has lost
	}
}
