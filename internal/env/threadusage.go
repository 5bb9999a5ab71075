package env

import "time"

// ThreadUsage is what a thread has used of the machine, since an unknown moment. Two results of ReadThreadUsage can be
// compared only while the goroutine is locked to its thread.
type ThreadUsage struct {
	Processor  time.Duration
	DiskBlocks int64 // read from a device, and not from the operating system's cache
}
