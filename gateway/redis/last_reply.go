package redis

import (
	"net"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// redis-py checks that a connection is open before each command, and does not repeat a command that fails. A close at an
// idle moment may fall between the check and the command, and the user's page then fails. So a draining agent sends
// the end of such a connection in one packet with a reply, and the next check finds it.

// tcpCork is Linux's TCP_CORK, which holds back a partial packet until the option is cleared or the socket is closed.
const tcpCork = 3

// endsWithReply reports whether a drain ends c in that way. Older versions of redis-py do not name themselves.
func (c *conn) endsWithReply() bool {
	return runtime.GOOS == "linux" && c.s.agent != nil && c.sub == nil && (c.library == "" || strings.HasPrefix(c.library, "redis-py"))
}

// readLastInput is readInput during such a drain. It holds back the reply to the input that it returns. Its next call
// fails, unless the client is in the middle of a pipeline or a transaction.
func (c *conn) readLastInput(read []byte) (int, error) {
	wait := quietTimeMin
	if !c.isCorked || c.tx.isWatchingOrOpen() || c.in.from < len(c.in.buf) {
		c.setCork(false)
		wait = drainTimeout / 2
	}
	_ = c.SetReadDeadline(time.Now().Add(wait))
	n, err := c.Read(read)
	if n > 0 {
		c.setCork(false)
		c.setCork(true)
	}
	return n, err
}

func (c *conn) setCork(on bool) {
	c.isCorked = on
	value := 0
	if on {
		value = 1
	}
	tcp, ok := c.Conn.(*net.TCPConn)
	if !ok {
		return
	}
	if socket, err := tcp.SyscallConn(); err == nil {
		_ = socket.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpCork, value) })
	}
}
