//go:build !linux

package env

import "time"

// bootTime returns Go's monotonic clock. On these platforms it either continues
// during sleep, or no clock does.
func bootTime() time.Duration { return time.Since(processStart) }
