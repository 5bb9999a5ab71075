package server_test

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// otherAddress returns an address of this machine that is not loopback. A node on loopback takes it for another machine's.
func otherAddress(t *testing.T) net.IP {
	addrs, err := net.InterfaceAddrs()
	rig.Must(t, err)
	for _, a := range addrs {
		if ip := a.(*net.IPNet).IP; ip.To4() != nil && !ip.IsLoopback() {
			return ip
		}
	}
	t.Skip("this machine has only loopback")
	return nil
}

func TestPortsWithoutTLSServeOnlyTheirMachine(t *testing.T) {
	t.Parallel()
	other := otherAddress(t)
	redisAddrs := []string{rig.FreeAddr(t), rig.FreeAddr(t), rig.FreeAddr(t)}
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) {
		cfg.Web, cfg.Redis.Addr, cfg.AllowPlaintext = &server.Web{}, redisAddrs[i], i == 1
	}})
	want := func(from net.IP, addr, request, reply string) {
		t.Helper()
		conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}).DialContext(rig.Context(t), "tcp", addr)
		rig.Must(t, err)
		defer conn.Close()
		fmt.Fprint(conn, request)
		if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, reply) {
			t.Errorf("%s gets %q from %s, want %q (%v)", from, line, addr, reply, err)
		}
	}
	const get, ping = "GET /baton.js HTTP/1.0\r\n\r\n", "PING\r\n"
	want(nil, c.User[0], get, "200")
	want(nil, redisAddrs[0], ping, "PONG")
	want(other, c.User[0], get, "403")
	want(other, redisAddrs[0], ping, "--allow-plaintext")
	want(other, c.User[1], get, "200")
	want(other, redisAddrs[1], ping, "PONG")
}
