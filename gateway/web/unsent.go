//go:build linux || darwin

package web

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent makes the kernel take no more output for c while kernelUnsentBytes wait to be sent. Otherwise it keeps
// megabytes for each client that does not read, which no budget counts. The data in flight is not limited.
func limitUnsent(c net.Conn) {
	const kernelUnsentBytes = 16 << 10
	socket, ok := c.(syscall.Conn)
	if !ok {
		return
	}
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // the connection works without the option too
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, kernelUnsentBytes)
		})
	}
}
