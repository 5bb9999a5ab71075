package server

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/pki"
)

// TestListeningOnAllAddresses needs no host to advertise: the machine's own is found.
func TestListeningOnAllAddresses(t *testing.T) {
	t.Parallel()
	for _, join := range [][]string{nil, {"no-such-host.invalid:7401"}} {
		c := Config{Name: "n", Data: "d", PKI: "p", UserAddr: "0.0.0.0:7400", MgmtAddr: "0.0.0.0:7401", Expect: 1, Join: join}
		if c, err := c.check(); err != nil || net.ParseIP(c.AdvertiseHost) == nil || listensOnAll(c.AdvertiseHost+":1") {
			t.Errorf("joining %q: advertises %q, %v", join, c.AdvertiseHost, err)
		}
	}
}

// lateName is a network on which the node's name is not found at first.
type lateName struct {
	env.OSNetwork
	asked atomic.Int32
}

func (n *lateName) LookupHost(_ context.Context, host string) ([]netip.Addr, error) {
	if n.asked.Add(1) == 1 {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
}

// TestStartsBeforeItsName: a node waits for its own name, as a new pod has to.
func TestStartsBeforeItsName(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	check(t, pki.Init(dir+"/pki"))
	check(t, pki.Issue(dir+"/pki", "n1", nil))
	n, err := Open(t.Context(), Config{
		Name: "n1", Data: dir + "/n1", PKI: dir + "/pki", UserAddr: "127.0.0.1:0", MgmtAddr: "127.0.0.1:0", AdvertiseHost: "n1.example",
		Expect: 1, Profile: "local", Network: &lateName{},
	})
	check(t, err)
	check(t, n.Close())
}
