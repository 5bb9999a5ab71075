package resources

import (
	"math"
	"syscall"
)

// FileLimit returns how many file descriptors this process may have, or 0 if that is unknown.
func FileLimit() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return int(min(limit.Cur, math.MaxInt32))
}
