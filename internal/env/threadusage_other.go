//go:build !linux

package env

import "time"

// ReadThreadUsage takes all elapsed time for the processor time of the calling thread.
func ReadThreadUsage() ThreadUsage { return ThreadUsage{Processor: time.Since(processStart)} }
