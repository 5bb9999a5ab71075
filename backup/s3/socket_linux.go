package s3

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// unsentBytesMax bounds what the kernel accepts for a connection beyond the data in flight. By default that is some
// megabytes, and an upload over a slow link would seem to stall while they drain.
const unsentBytesMax = 128 << 10

func limitUnsentBytes(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsentBytesMax) // a sandbox may lack it
	})
}
