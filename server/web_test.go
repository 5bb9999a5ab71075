package server_test

import (
	"context"
	"net"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// listenNotice is the system's network. It says when the address is listened on.
type listenNotice struct {
	env.OSNetwork
	addr   string
	listen chan struct{}
}

func (n listenNotice) Listen(addr string) (net.Listener, error) {
	l, err := n.OSNetwork.Listen(addr)
	if addr == n.addr {
		close(n.listen)
	}
	return l, err
}

// TestStartingNodeRefusesPages: a node that has not found its cluster would let pages, and
// the proxy before them, wait for an answer.
func TestStartingNodeRefusesPages(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux takes a listening port back")
	}
	t.Parallel()
	dir, user := t.TempDir(), rig.FreeAddr(t)
	certs := filepath.Join(dir, "pki")
	rig.Must(t, pki.Init(certs))
	rig.Must(t, pki.Issue(certs, "n1", []string{"127.0.0.1"}))
	network := listenNotice{addr: user, listen: make(chan struct{})}
	mgmt, absent := rig.FreeAddr(t), rig.FreeAddr(t)
	ctx, stop := context.WithCancel(rig.Context(t))
	ended := make(chan error, 1)
	go func() {
		_, err := server.Open(ctx, server.Config{
			Name: "n1", Data: filepath.Join(dir, "n1"), PKI: certs, UserAddr: user, MgmtAddr: mgmt,
			Join: []string{mgmt, absent}, Expect: 3, Profile: "local", Web: &server.Web{}, Network: network,
		})
		ended <- err
	}()
	select {
	case <-network.listen:
	case err := <-ended:
		t.Fatal(err)
	}
	rig.Eventually(t, "a refusal", func() bool {
		c, err := net.Dial("tcp", user)
		if err == nil {
			_ = c.Close()
		}
		return err != nil
	})
	stop()
	if <-ended == nil {
		t.Error("one node of three is a cluster")
	}
}
