package server_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// publicNetwork is a client's: the nodes' public addresses, which lead nowhere from the
// nodes themselves, are forwarded to their private ones.
type publicNetwork struct{ env.OSNetwork }

type publicConn struct{ net.PacketConn }

func (n publicNetwork) ListenPacket(string) (net.PacketConn, error) {
	c, err := n.OSNetwork.ListenPacket("127.0.0.1:0")
	return publicConn{c}, err
}

func publicHost(i int) string { return fmt.Sprintf("192.0.2.%d", i+1) }

func (c publicConn) WriteTo(p []byte, to net.Addr) (int, error) {
	u := *to.(*net.UDPAddr)
	u.IP = net.IPv4(127, 0, 0, 1)
	return c.PacketConn.WriteTo(p, &u)
}

// TestPublicAndPrivateAddresses has clients reach the nodes at public addresses, and nodes
// each other at private ones: status, moves and relays work.
func TestPublicAndPrivateAddresses(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) {
		_, port, _ := net.SplitHostPort(cfg.UserAddr)
		cfg.AdvertiseUser = net.JoinHostPort(publicHost(i), port)
	}})

	ctx := rig.Context(t)
	a := c.Admin()
	rig.Eventually(t, "all nodes are reachable by their private addresses", func() bool {
		st, err := a.Status(ctx)
		return err == nil && !slices.ContainsFunc(st.Nodes, func(n admin.NodeStatus) bool {
			return !n.Reachable || n.Endpoint.MgmtHost != "127.0.0.1" || n.Endpoint.Host == "127.0.0.1"
		})
	})
	public := c.Nodes[0].UserAddr()
	for _, relay := range []bool{false, true} {
		client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{public}, PKI: c.PKI, Network: publicNetwork{}, RelayOnly: relay})
		rig.Must(t, err)
		s, err := client.Open(ctx, baton.OpenOptions{})
		rig.Must(t, err)
		for _, target := range []string{"n2", "n3", "n1"} {
			if s.Owner().Name != target {
				c.moveTo(ctx, a, s.ID(), target)
			}
			if _, _, err := s.Incr(ctx, "n", 1); err != nil {
				t.Fatalf("relayed %v, on %s: %v", relay, target, err)
			}
		}
		rig.Must(t, client.Close())
	}
}

// needLoopbackRange skips a test if 127.0.0.1 is the only loopback address, as on macOS.
func needLoopbackRange(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.3:0")
	if err != nil {
		t.Skipf("it needs the loopback addresses up to 127.0.0.3: %v", err)
	}
	_ = l.Close()
}

// oneName is a network on which one name stands for all nodes.
type oneName struct{ env.OSNetwork }

func (oneName) LookupHost(context.Context, string) ([]netip.Addr, error) {
	var all []netip.Addr
	for _, a := range []string{"::1", "127.0.0.1", "127.0.0.2", "127.0.0.3"} {
		all = append(all, netip.MustParseAddr(a))
	}
	return all, nil
}

// TestOneNameForAllNodes has three nodes, and an operator, find the nodes by a single name,
// which has an IPv6 address, too, where nothing answers.
func TestOneNameForAllNodes(t *testing.T) {
	t.Parallel()
	needLoopbackRange(t)
	_, port, _ := net.SplitHostPort(rig.FreeAddr(t))
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) {
		cfg.MgmtAddr = fmt.Sprintf("127.0.0.%d:%s", i+1, port)
		cfg.Join, cfg.Network = []string{"nodes.example:" + port}, oneName{env.OSNetwork{LocalIP: net.IPv4(127, 0, 0, byte(i+1))}}
	}})

	for _, network := range []env.Network{oneName{}, &lostFirst{t: t, asked: make(chan struct{})}} {
		a, err := admin.Dial(t.Context(), admin.Config{Addrs: []string{"nodes.example:" + port}, PKI: c.PKI, Network: network})
		rig.Must(t, err)
		defer a.Close()
		_, err = a.Status(rig.Context(t))
		rig.Must(t, err)
	}
}

// lostFirst is oneName where nothing comes back from the first address: its machine is lost.
type lostFirst struct {
	oneName
	t     *testing.T
	asked chan struct{} // closed when another address is dialled
	once  sync.Once
}

func (n *lostFirst) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if !strings.HasPrefix(addr, "[::1]") {
		n.once.Do(func() { close(n.asked) })
		return n.oneName.Dial(ctx, addr)
	}
	<-ctx.Done()
	select {
	case <-n.asked:
	default:
		n.t.Error("the next address was not asked before the first had failed")
	}
	return nil, ctx.Err()
}
