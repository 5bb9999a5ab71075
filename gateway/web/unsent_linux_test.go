package web

import (
	"net"
	"net/http"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/test/rig"
)

// P9: the kernel keeps little for a client that does not read.
func TestUnsentOutputIsLimited(t *testing.T) {
	limits := make(chan int, 1)
	n := startNodeWith(t, Config{Handlers: map[string]http.Handler{"/": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		raw, _ := r.Context().Value(socketKey{}).(*socket).Conn.(*net.TCPConn).SyscallConn()
		_ = raw.Control(func(fd uintptr) {
			limit, _ := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT)
			limits <- limit
		})
	})}}, nil)
	response, err := http.Get("http://" + n.addr + "/")
	rig.Must(t, err)
	rig.Must(t, response.Body.Close())
	if limit := <-limits; limit <= 0 || limit > connBytes {
		t.Errorf("the socket's limit is %d", limit)
	}
}
