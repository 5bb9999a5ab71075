package server

import (
	"net"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/pki"
)

// crowdedNetwork is a network on which the first UDP port that a node asks for is in use.
type crowdedNetwork struct {
	env.OSNetwork
	hasRefused atomic.Bool
}

func (n *crowdedNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	if !n.hasRefused.Swap(true) {
		return nil, syscall.EADDRINUSE
	}
	return n.OSNetwork.ListenPacket(addr)
}

func TestRandomManagementPortIsFreeForUDP(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	check(t, pki.Init(dir+"/pki"))
	check(t, pki.Issue(dir+"/pki", "n1", nil))
	n, err := Open(t.Context(), Config{
		Name: "n1", Data: dir + "/n1", PKI: dir + "/pki", UserAddr: "127.0.0.1:0", MgmtAddr: "127.0.0.1:0",
		Expect: 1, Profile: "local", Network: &crowdedNetwork{},
	})
	check(t, err)
	check(t, n.Close())
}
