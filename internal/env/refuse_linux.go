package env

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// RefuseConnections makes the kernel refuse connections to l until ResumeListening is called; l
// keeps its port. Otherwise the kernel would accept them, and the clients would
// wait for a response.
func RefuseConnections(l net.Listener) {
	_ = withSocketFD(l, func(fd int) error { return unix.Shutdown(fd, unix.SHUT_RDWR) }) // on failure, clients wait
}

// ResumeListening undoes RefuseConnections.
func ResumeListening(l net.Listener) error {
	return withSocketFD(l, func(fd int) error { return unix.Listen(fd, backlogMax) })
}

// backlogMax is the largest listen backlog that every kernel accepts. The
// kernel caps it at net.core.somaxconn.
const backlogMax = 1<<16 - 1

// withSocketFD calls f with the socket of a listener or connection.
func withSocketFD(socket any, f func(fd int) error) error {
	c, ok := socket.(syscall.Conn)
	if !ok {
		return nil // a wrapped or simulated socket
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	if cerr := raw.Control(func(fd uintptr) { err = f(int(fd)) }); cerr != nil {
		return cerr
	}
	return err
}
