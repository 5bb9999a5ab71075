package peer

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// TestForgottenConnection: the system ends connections of calls that a firewall has forgotten.
func TestForgottenConnection(t *testing.T) {
	p := newPeerPair(t, nil)
	defer p.close()
	if _, err := p.client.callRaw(t.Context(), route{addr: p.addr}, "echo", nil); err != nil {
		t.Fatal(err)
	}
	p.client.mu.Lock()
	defer p.client.mu.Unlock()
	raw, err := p.client.slots[route{addr: p.addr}].conn.conn.NetConn().(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if err := raw.Control(func(fd uintptr) {
		if ms, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); err != nil || ms == 0 {
			t.Errorf("they may stay unanswered for %d ms, %v", ms, err)
		}
	}); err != nil {
		t.Error(err)
	}
}
