package env

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// SetUserTimeout makes the kernel close c when sent data stays unacknowledged
// for d (TCP_USER_TIMEOUT). By default that takes a quarter of an hour, for
// example after a firewall has restarted and forgotten the connection.
func SetUserTimeout(c net.Conn, d time.Duration) {
	_ = withSocketFD(c, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	})
}
