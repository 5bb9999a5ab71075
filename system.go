package baton

import (
	"context"
	"net"
	"time"
)

// Network opens the sockets of a client or a node. Tests replace the operating system's network
// with one that loses packets or partitions. Addresses are host:port.
type Network interface {
	// ListenPacket opens a UDP socket.
	ListenPacket(addr string) (net.PacketConn, error)
	// Listen and Dial open TCP sockets.
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Clock is the time source of a client or a node. Tests replace the operating system's clock with
// one that drifts or jumps.
type Clock interface {
	// Now returns monotonic time since an arbitrary origin.
	Now() time.Duration
	// Wall returns the time of day.
	Wall() time.Time
	// AfterFunc calls f in its own goroutine after d, like time.AfterFunc.
	AfterFunc(d time.Duration, f func()) interface{ Stop() bool }
}
