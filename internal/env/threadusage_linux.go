package env

import (
	"time"

	"golang.org/x/sys/unix"
)

// ReadThreadUsage returns the usage of the calling thread.
func ReadThreadUsage() ThreadUsage {
	var processor unix.Timespec // the times in Rusage advance only with the scheduler's ticks
	var usage unix.Rusage
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &processor) // these calls fail only for wrong arguments
	_ = unix.Getrusage(unix.RUSAGE_THREAD, &usage)
	return ThreadUsage{Processor: time.Duration(processor.Nano()), DiskBlocks: int64(usage.Inblock)}
}
