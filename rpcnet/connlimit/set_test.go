package connlimit

import (
	"net"
	"testing"
)

type conn struct {
	net.Conn
	host   byte
	closed bool
}

func (c *conn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.host), Port: 1} }
func (c *conn) Close() error         { c.closed = true; return nil }

func TestBusiestHostLosesItsOldest(t *testing.T) {
	s, modest := Set{Max: 3}, &conn{host: 1}
	s.Add(modest)
	var flood []*conn
	for i := range 10 {
		flood = append(flood, &conn{host: 2})
		s.Add(flood[i])
		if i >= 2 && (!flood[i-2].closed || flood[i-1].closed) {
			t.Fatalf("connection %d did not replace the oldest of its host", i)
		}
	}
	if modest.closed {
		t.Error("the other host lost its connection")
	}
	s.Remove(modest)
	if s.Add(&conn{host: 3}) != nil {
		t.Error("a connection that was removed still counts")
	}
}
