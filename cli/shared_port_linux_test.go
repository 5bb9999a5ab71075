package cli

import (
	"net"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

func TestReplacedListenerLosesNoConnection(t *testing.T) {
	const clients = 16
	old, err := listenShared(t.Context(), "127.0.0.1:0")
	rig.Must(t, err)
	addr := old.Addr().String()
	for range 2 {
		next, err := listenShared(t.Context(), addr)
		rig.Must(t, err)
		for i := range clients {
			if i == clients/2 {
				rig.Must(t, old.Close())
			}
			conn, err := net.Dial("tcp", addr)
			rig.Must(t, err)
			rig.Must(t, conn.Close())
		}
		rig.Must(t, next.(*net.TCPListener).SetDeadline(time.Now().Add(time.Minute)))
		for range clients {
			conn, err := next.Accept()
			rig.Must(t, err)
			rig.Must(t, conn.Close())
		}
		old = next
	}
	rig.Must(t, old.Close())
}
