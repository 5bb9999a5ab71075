// Package env is the interface to the outside world: network and time. The same
// code runs on an operating system, in a simulation, and under fault injection.
// (For disks see raftlog.Disk.)
package env

import (
	"context"
	"net"
	"time"
)

// Network listens and dials. Addresses are host:port.
type Network interface {
	ListenPacket(addr string) (net.PacketConn, error)
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Clock measures elapsed time and runs timers. Compare Now only with other
// values of the same clock. Wall is for display; no decision may depend on it.
type Clock interface {
	Now() time.Duration
	Wall() time.Time
	// AfterFunc runs f on its own goroutine after d, unless stopped before.
	AfterFunc(d time.Duration, f func()) Timer
}

// BootClock is a Clock that also counts the time during which the machine slept
// and its timers stood still. A wrapper that changes Now must change Boot as
// well.
type BootClock interface {
	Clock
	Boot() time.Duration
}

// BootTime returns elapsed time that continues while the machine sleeps, for
// deadlines that other nodes rely on. If c is not a BootClock, it returns
// c.Now().
func BootTime(c Clock) time.Duration {
	if b, ok := c.(BootClock); ok {
		return b.Boot()
	}
	return c.Now()
}

// Timer is a pending AfterFunc. It is an alias, so that baton.Clock has the same methods as Clock.
type Timer = interface {
	// Stop reports whether it prevented the call.
	Stop() bool
}
