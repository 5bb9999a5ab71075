package env

import (
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bootTime returns CLOCK_BOOTTIME. Go's own clock is CLOCK_MONOTONIC, which
// stops while the machine sleeps.
func bootTime() time.Duration {
	now := time.Now()
	running := now.Sub(processStart)
	return boot.bootTimeAt(running, time.Duration(now.UnixNano())-running, readBootTime)
}

// readBootTime reads the kernel's clock. The system call is raw because it
// never blocks.
func readBootTime() time.Duration {
	var ts unix.Timespec
	if _, _, err := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); err != 0 {
		panic("env: this kernel has no boot-time clock: " + err.Error())
	}
	return time.Duration(ts.Nano())
}

var boot bootClock

// bootClock computes CLOCK_BOOTTIME from Go's monotonic clock and a cached
// offset. Session calls read the time, and a system call would double the cost
// of some. The kernel is queried only if the machine may have slept, which
// shows as a jump of the wall clock: Linux advances it and CLOCK_BOOTTIME by
// the same amount.
type bootClock struct {
	offsets atomic.Pointer[clockOffsets]
}

// clockOffsets holds how far the wall and boot clocks are ahead of Go's
// monotonic clock.
type clockOffsets struct{ wall, boot time.Duration }

const (
	// sleepMin is the smallest wall clock jump that counts as a possible sleep.
	// It exceeds the jitter of reading two clocks, and is far shorter than any
	// sleep.
	sleepMin = time.Millisecond
	// bootError bounds how far the computed time is ahead of the kernel's.
	bootError = 20 * time.Microsecond
)

// bootTimeAt returns the boot time for the monotonic time running and the wall clock
// offset wall. read reads CLOCK_BOOTTIME.
func (c *bootClock) bootTimeAt(running, wall time.Duration, read func() time.Duration) time.Duration {
	if a := c.offsets.Load(); a != nil && (wall-a.wall).Abs() < sleepMin {
		return running + a.boot
	}
	now := read()
	if time.Since(processStart)-running < bootError {
		c.offsets.Store(&clockOffsets{wall, now - running})
	}
	return now
}
