package demo

import (
	"syscall"
	"time"
)

// LocalError is a failure on this machine, for example of a file, a port or a node process, as
// opposed to an error response of the cluster.
type LocalError struct{ Err error }

func (e LocalError) Error() string { return e.Err.Error() }
func (e LocalError) Unwrap() error { return e.Err }

// Logf prints one line of progress.
type Logf func(format string, args ...any)

// FormatMicros formats microseconds as a duration, rounded to 10 µs.
func FormatMicros(us int64) string {
	return (time.Duration(us) * time.Microsecond).Round(10 * time.Microsecond).String()
}

// ProcessCPU returns the processor time that this process has used.
func ProcessCPU() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// nonNil returns an empty slice for a nil slice, so that it is encoded in JSON as [] and not null.
func nonNil[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
