package mesh

import (
	"net"
	"testing"
)

func TestClosedPortHoldsOnlyWhatTheSenderHasDialled(t *testing.T) {
	m := newMesh(t)
	a, b := streams(t, m) // node 0 has dialled the management port of node 1
	passes := func(when string) {
		t.Helper()
		for _, ends := range [][2]net.Conn{{a, b}, {b, a}} {
			write(t, ends[0], "x")
			if _, err := readN(ends[1], 1, far); err != nil {
				t.Fatalf("%s: %v", when, err)
			}
		}
	}
	m.Set(Node(1), Node(0), Policy{Closed: MgmtPort | UserPort})
	passes("node 1 cannot dial")
	m.Set(Node(0), Node(1), Policy{Closed: UserPort, ClosedToNew: MgmtPort})
	passes("the port is closed to new connections")
	m.Set(Node(0), Node(1), Policy{Closed: MgmtPort})
	for _, ends := range [][2]net.Conn{{a, b}, {b, a}} {
		write(t, ends[0], "x")
		if s, _ := readN(ends[1], 1, near); s != "" {
			t.Error("a stream to a closed port works")
		}
	}
	m.Heal()
	if s, err := readN(b, 1, far); s != "x" {
		t.Errorf("held bytes were lost: %v", err)
	}
}

func TestPortClosedToNewStreams(t *testing.T) {
	m := newMesh(t)
	m.Set(Node(0), Node(1), Policy{ClosedToNew: MgmtPort})
	l, err := net.Listen("tcp4", m.RealMgmt(1))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host(t, m.RealMgmt(0)))}}
	c, err := d.Dial("tcp4", m.PublicMgmt(1))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	go func() {
		if c, err := l.Accept(); err == nil {
			_, _ = c.Write([]byte("x"))
			c.Close()
		}
	}()
	if s, _ := readN(c, 1, near); s != "" {
		t.Fatal("a new stream has reached the node")
	}
	m.Heal()
	if s, err := readN(c, 1, far); s != "x" {
		t.Fatal(err)
	}
}

func TestClosedPortDropsPackets(t *testing.T) {
	m := newMesh(t)
	a, b := udp(t, m.RealUser(0)), udp(t, m.RealUser(1))
	handshake := func(destination, source string) string {
		return "\xc0\x00\x00\x00\x01\x02" + destination + "\x02" + source
	}
	arrives := func(from, at net.PacketConn, node int, packet string) {
		t.Helper()
		send(t, from, m.PublicUser(node), packet)
		if got, _ := recv(t, at, far); got != packet {
			t.Fatalf("got %q, want %q", got, packet)
		}
	}
	m.Set(Node(0), Node(1), Policy{Closed: MgmtPort, ClosedToNew: UserPort})
	send(t, a, m.PublicUser(1), handshake("??", "a1")) // must not arrive before the next packet
	arrives(a, b, 1, "data of a connection that exists")
	arrives(b, a, 0, handshake("??", "b1"))
	arrives(a, b, 1, handshake("b1", "a2")) // the response to node 1, which has dialled

	m = newMesh(t)
	a, b = udp(t, m.RealUser(0)), udp(t, m.RealUser(1))
	m.Set(Node(0), Node(1), Policy{Closed: UserPort})
	send(t, a, m.PublicUser(1), "lost")
	awaitDrop(t, m)
	arrives(b, a, 0, "the other way")
}
