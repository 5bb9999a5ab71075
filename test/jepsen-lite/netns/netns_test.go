package netns

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
)

// envInside marks the process that runs in the namespace.
const envInside = "NETNS_TEST_INSIDE"

var (
	hostA  = netip.MustParseAddr("10.99.0.1")
	hostB  = netip.MustParseAddr("10.99.0.2")
	proxyB = netip.MustParseAddr("10.99.0.102")
	admin  = netip.MustParseAddr("10.99.0.253")
)

// TestHostsAndFirewall runs the test again in a namespace of its own.
func TestHostsAndFirewall(t *testing.T) {
	if os.Getenv(envInside) != "" {
		inside(t)
		return
	}
	if err := Usable(); err != nil {
		t.Skip(err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestHostsAndFirewall$", "-test.v")
	cmd.Env = append(os.Environ(), envInside+"=1")
	Enter(cmd)
	out, err := cmd.CombinedOutput()
	if strings.Contains(string(out), "--- SKIP") {
		t.Skipf("%s", out)
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func inside(t *testing.T) {
	n, err := New(map[string]netip.Addr{"a": hostA, "b": hostB}, []netip.Addr{proxyB}, admin)
	if err != nil {
		t.Skip(err)
	}
	defer n.Close()
	hub, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(proxyB, 7000)))
	if err != nil {
		t.Fatal(err)
	}
	defer hub.Close()
	var a *net.UDPConn
	if err := n.Do("a", func() error {
		a, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(hostA, 7001)))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	send := func(from *net.UDPConn, what string) {
		to := netip.AddrPortFrom(proxyB, 7000)
		if from == hub {
			to = netip.AddrPortFrom(hostA, 7001)
		}
		_, _ = from.WriteToUDPAddrPort([]byte(what), to) // a firewall may report that it drops it
	}
	// deliver sends what until it has arrived at the other end: a link takes a moment to have
	// its carrier, and loses what is sent before.
	deliver := func(from *net.UDPConn, what string) {
		t.Helper()
		at := hub
		if from == hub {
			at = a
		}
		b := make([]byte, 100)
		for end := time.Now().Add(time.Minute); time.Now().Before(end); { // a hang's limit
			send(from, what)
			_ = at.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
			for {
				k, by, err := at.ReadFromUDPAddrPort(b)
				if err != nil {
					break
				}
				if at == hub && by.Addr() != hostA {
					t.Errorf("it comes from %v", by)
				}
				if got := string(b[:k]); got == "dropped" {
					t.Fatal("the firewall let it pass")
				} else if got == what {
					return
				}
			}
		}
		t.Fatalf("%q does not arrive", what)
	}
	deliver(a, "there")
	deliver(hub, "back")
	for _, closed := range []*net.UDPConn{a, hub} {
		open, rule := hub, mesh.Rule{From: hostA, To: proxyB}
		if closed == hub {
			open, rule = a, mesh.Rule{From: proxyB, To: hostA}
		}
		if err := n.Drop([]mesh.Rule{rule}); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			send(closed, "dropped")
		}
		deliver(open, "the other direction")
		if err := n.Drop(nil); err != nil {
			t.Fatal(err)
		}
		deliver(closed, "open again")
	}
	checkClosedPort(t, n)
	if err := n.SetLink("a", false); err != nil {
		t.Fatal(err)
	}
	send(a, "held") // the kernel drops it, or sends it late
	_ = hub.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	for b := make([]byte, 100); ; {
		k, err := hub.Read(b)
		if err != nil {
			break
		}
		if string(b[:k]) == "held" {
			t.Error("it came while the link was down")
		}
	}
	if err := n.SetLink("a", true); err != nil {
		t.Fatal(err)
	}
	deliver(a, "up")
	if n.SetLink("x", true) == nil || n.Do("x", nil) == nil {
		t.Error("there is a host x")
	}
}

// checkClosedPort checks the rules that have a port, with connections from host a.
func checkClosedPort(t *testing.T, n *Net) {
	// A wait that is too short can only miss a fault.
	const near, far = 50 * time.Millisecond, time.Minute
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dial := func(l net.Listener, wait time.Duration) (c net.Conn, err error) {
		err = n.Do("a", func() error {
			c, err = net.DialTimeout("tcp4", l.Addr().String(), wait)
			return err
		})
		return c, err
	}
	closed, err := net.Listen("tcp4", netip.AddrPortFrom(proxyB, 7002).String())
	must(err)
	open, err := net.Listen("tcp4", netip.AddrPortFrom(proxyB, 7003).String())
	must(err)
	dialler, err := dial(closed, far)
	must(err)
	acceptor, err := closed.Accept()
	must(err)
	passes := func(wait time.Duration) bool {
		_, err := dialler.Write([]byte{1})
		must(err)
		must(acceptor.SetReadDeadline(time.Now().Add(wait)))
		_, err = acceptor.Read(make([]byte, 1))
		return err == nil
	}
	for _, newOnly := range []bool{true, false} {
		must(n.Drop([]mesh.Rule{{From: hostA, To: proxyB, Port: 7002, NewOnly: newOnly}}))
		if _, err := dial(closed, near); err == nil {
			t.Errorf("new only %v: the closed port was dialled", newOnly)
		}
		_, err = dial(open, far)
		must(err)
		if newOnly && !passes(far) || !newOnly && passes(near) {
			t.Errorf("new only %v: the former connection does the opposite", newOnly)
		}
	}
	must(n.Drop(nil))
}
