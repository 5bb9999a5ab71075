package cli

import (
	"cmp"
	"context"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// listenShared listens on a TCP address that another process of the same user may share, in order to replace this one.
func listenShared(ctx context.Context, addr string) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) error {
		var optionErr error
		err := socket.Control(func(fd uintptr) { optionErr = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		return cmp.Or(err, optionErr)
	}}
	config.SetMultipathTCP(false) // such a socket lacks the option of preferSecondListener
	l, err := config.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if socket, err := l.(*net.TCPListener).SyscallConn(); err == nil {
		_ = socket.Control(preferSecondListener)
	}
	return l, nil
}

// hasListener reports whether a process accepts connections on a TCP address of this machine.
func hasListener(ctx context.Context, addr string) bool {
	c, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	_ = c.Close()
	return true
}
