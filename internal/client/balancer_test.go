package client

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// balancer is a UDP load balancer. It keeps each source port with the node that was its target
// when the port sent its first packet.
type balancer struct {
	front net.PacketConn
	wg    sync.WaitGroup

	mu     sync.Mutex
	target string
	flows  map[string]net.Conn
}

func newBalancer(t *testing.T, target string) *balancer {
	front, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &balancer{front: front, target: target, flows: map[string]net.Conn{}}
	done := make(chan struct{})
	go func() {
		defer close(done)
		b.forward(t)
	}()
	t.Cleanup(func() {
		_ = front.Close()
		<-done
		b.lose("")
		b.wg.Wait()
	})
	return b
}

func (b *balancer) forward(t *testing.T) {
	for packet := make([]byte, 2000); ; {
		n, from, err := b.front.ReadFrom(packet)
		if err != nil {
			return
		}
		back, err := b.flowOf(from)
		if err != nil {
			t.Error(err)
			return
		}
		_, _ = back.Write(packet[:n])
	}
}

func (b *balancer) flowOf(from net.Addr) (net.Conn, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if back := b.flows[from.String()]; back != nil {
		return back, nil
	}
	back, err := net.Dial("udp", b.target)
	if err != nil {
		return nil, err
	}
	b.flows[from.String()] = back
	b.wg.Go(func() {
		for packet := make([]byte, 2000); ; {
			n, err := back.Read(packet)
			if err != nil {
				return
			}
			_, _ = b.front.WriteTo(packet[:n], from)
		}
	})
	return back, nil
}

// lose makes all present flows lead nowhere, and sends new ones to target.
func (b *balancer) lose(target string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, back := range b.flows {
		_ = back.Close()
	}
	b.target = target
}

// TestBalancerKeepsAFlowWithALostNode: the client reaches another node from a new port.
func TestBalancerKeepsAFlowWithALostNode(t *testing.T) {
	cl := newFakeCluster(t, 2, nil)
	open := openFake(t, dialFake(t, untimed, cl.nodes[1]), "b")
	lb := newBalancer(t, cl.nodes[0].addr())
	c := dialFake(t, func(cfg *ClientConfig) { cfg.Addrs, cfg.Relay = []string{lb.front.LocalAddr().String()}, true })
	s, err := c.Resume(context.Background(), "s", open.Secret())
	if err != nil {
		t.Fatal(err)
	}
	lb.lose(cl.nodes[1].addr())
	cl.nodes[0].crash()
	writeMany(t, s, "w", 1, nil)
	wantOnce(t, cl, 1)
	cl.nodes[1].crash() // else it waits for the end of connections that the client has lost
}

// behindBalancer is a script whose machine has tried a node in vain, and is attached at a, epoch 5,
// on route 2 through the load balancer.
func behindBalancer(t *testing.T) *script {
	s := newScript(t, func(c *machineConfig) {
		c.book = newAddressBook([]string{"lb:1"}, 2)
		c.book.setNodes(1, 0, testNode("a"), []*wire.NodeInfo{testNode("a"), testNode("b"), testNode("c")})
		hasty("lb:1")(c)
	})
	s.want(s.start(), "dial 1 a:1 attach fresh")
	s.want(s.pass(hedgeMin), lines("attempt a:1 unavailable", "drop 1", "greet b:1", "dial 2 lb:1 attach fresh"))
	s.opened(2)
	s.frame(2, attachedFrame("a", 5))
	return s
}

// TestClientBehindABalancerRelays: no call waits for a dial to a node, until a node has responded
// at its own address.
func TestClientBehindABalancerRelays(t *testing.T) {
	s := behindBalancer(t)
	s.want(s.frame(2, pivotFrame(9, "c", 5)), "dial 3 lb:1 attach relay=id-c migration=9 token=t")

	s = behindBalancer(t)
	s.want(s.frame(2, redirectFrame("c", 6)), lines("drop 2", "greet c:1", "dial 3 lb:1 attach relay=id-c"))

	s = behindBalancer(t)
	s.want(s.lost(2), lines("drop 2", "greet c:1", "dial 3 lb:1 attach relay="))

	s = behindBalancer(t)
	s.m.book.markReached("b:1")
	s.want(s.frame(2, pivotFrame(9, "c", 5)), "dial 3 c:1 attach migration=9 token=t")
}
