package env

import (
	"context"
	"net"
	"time"
)

// OSNetwork is the operating system's network.
type OSNetwork struct {
	// LocalIP, if set, is the address that TCP connections are dialled from.
	LocalIP net.IP
}

// udpBufferBytes is the buffer size requested for packet sockets. The kernel
// may grant less; see net.core.rmem_max.
const udpBufferBytes = 4 << 20

func (OSNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	c, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, err
	}
	if u, ok := c.(*net.UDPConn); ok {
		_ = u.SetReadBuffer(udpBufferBytes)
		_ = u.SetWriteBuffer(udpBufferBytes)
	}
	return c, nil
}

func (OSNetwork) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

func (n OSNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	if n.LocalIP != nil {
		d.LocalAddr = &net.TCPAddr{IP: n.LocalIP}
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" || net.ParseIP(host) != nil {
		return d.DialContext(ctx, "tcp", addr)
	}
	ips, err := n.LookupHost(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return dialFastest(ctx, &d, ips, port)
}

// OSClock is the operating system's monotonic clock. Its zero value is ready.
type OSClock struct{}

var processStart = time.Now()

func (OSClock) Now() time.Duration { return time.Since(processStart) }
func (OSClock) Wall() time.Time    { return time.Now() }

// Boot implements BootClock.
func (c OSClock) Boot() time.Duration { return bootTime() }

func (OSClock) AfterFunc(d time.Duration, f func()) Timer {
	return time.AfterFunc(d, f)
}

// DeadlineAfter returns the time d from now, for sockets and contexts. They use the
// runtime's clock, not the process's Clock, whose Wall may be a day off.
func DeadlineAfter(d time.Duration) time.Time { return time.Now().Add(d) }

// Sleep blocks for d on clock, or until ctx ends. Then it returns the error of
// ctx.
func Sleep(ctx context.Context, clock Clock, d time.Duration) error {
	done := make(chan struct{})
	t := clock.AfterFunc(d, func() { close(done) })
	defer t.Stop()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// SleepUnlessWoken is Sleep, but also ends when it receives from wake, and then reports true.
func SleepUnlessWoken(ctx context.Context, clock Clock, d time.Duration, wake <-chan struct{}) (woken bool, err error) {
	done := make(chan struct{})
	t := clock.AfterFunc(d, func() { close(done) })
	defer t.Stop()
	select {
	case <-done:
	case <-wake:
		woken = true
	case <-ctx.Done():
	}
	return woken, ctx.Err()
}
