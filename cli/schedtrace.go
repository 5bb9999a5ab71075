package cli

import (
	"os"
	"slices"
	"strings"
)

// The Go runtime's monitor thread (sysmon) looks for processors that are blocked in system calls.
// It sleeps while the program is idle, and after the next system call it polls every 20 µs for a
// while. A node is briefly idle after every few requests, so this thread took a sixth to a quarter
// of a node's CPU time. While a scheduler trace is enabled, the thread never sleeps and instead
// slows down to one poll per 10 ms. So `baton start` enables the trace with the longest possible
// interval, which prints one line to standard error every 24 days.
//
// The cost is that a processor blocked in a system call is handed to another thread only after up
// to 20 ms. Only disk calls block that long, and a node makes one at a time. So on a machine with a
// single CPU, setProcessors raises GOMAXPROCS to 2.
const (
	debugVar          = "GODEBUG"
	schedTraceSetting = "schedtrace=2147483647" // interval in ms; the largest that the runtime accepts
)

// addSchedTrace returns env with schedTraceSetting added to GODEBUG. It returns false, and env
// unchanged, if GODEBUG already sets schedtrace.
func addSchedTrace(env []string) ([]string, bool) {
	setting := debugVar + "=" + schedTraceSetting
	env = slices.Clone(env)
	i := slices.IndexFunc(env, func(s string) bool { return strings.HasPrefix(s, debugVar+"=") })
	switch {
	case i < 0:
		return append(env, setting), true
	case strings.Contains(env[i], "schedtrace="):
		return env, false
	}
	if have := strings.TrimPrefix(env[i], debugVar+"="); have != "" {
		setting += "," + have
	}
	env[i] = setting
	return env, true
}

// restartWithSchedTrace re-executes this process with schedTraceSetting, because the runtime reads
// GODEBUG only at startup. It returns if schedtrace is already set or if the exec fails; in the
// latter case the node works but uses more CPU.
func restartWithSchedTrace() {
	if env, setting := addSchedTrace(os.Environ()); setting {
		execSelf(env)
	}
}

// hasSchedTrace reports whether this process was started with schedTraceSetting.
func hasSchedTrace() bool { return strings.Contains(os.Getenv(debugVar), schedTraceSetting) }
