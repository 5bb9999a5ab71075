package cli

import (
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
)

// The Go runtime's monitor thread, sysmon, takes processors away from threads that block in system calls. It sleeps
// while the process is idle, and polls every 20 µs after the next system call. A node is briefly idle thousands of times
// a second, so sysmon causes two thirds of its context switches, and takes about a tenth of its processor time.
//
// While a scheduler trace is on, sysmon never sleeps, and soon polls only every 10 ms. The runtime has no other setting
// with that effect, and reads this setting only from the environment, when the process starts. It has three costs:
//
//   - A thread that blocks on the disk keeps its processor for up to 20 ms. So a node needs a second processor.
//     test/bench/slowdisk measures what that does to reads.
//   - The runtime prints a line that begins with SCHED to standard error every 24 days, counted from the machine's boot.
//     On a machine that has run for longer, the first line comes at the start.
//   - A crash also prints the state of the scheduler.

// schedTrace has the longest interval that the runtime accepts, in milliseconds.
const schedTrace = "schedtrace=2147483647"

// quietSysmon executes this program again with schedTrace, in this process. The process id and the inherited descriptors
// stay, so a service manager or a supervisor notices nothing. Call it before the program has read any input, or has
// asked for signals: both would be lost.
//
// It returns in the second run, and wherever the setting is not wanted or the exec fails.
func quietSysmon() {
	own := os.Getenv("GODEBUG")
	if before, ok := strings.CutSuffix(own, ","+schedTrace); ok {
		// The runtime has read the setting. Child processes must not inherit it.
		if before == "" {
			_ = os.Unsetenv("GODEBUG")
		} else {
			_ = os.Setenv("GODEBUG", before)
		}
		return
	}
	// An operator's own trace wins, and schedtrace=0 turns all this off.
	if runtime.GOOS != "linux" || runtime.GOMAXPROCS(0) < 2 || strings.Contains(own, "schedtrace=") {
		return
	}
	if program, err := os.Executable(); err == nil {
		_ = syscall.Exec(program, os.Args, setGODEBUG(os.Environ(), own+","+schedTrace))
	}
}

// setGODEBUG returns env with another value of GODEBUG.
func setGODEBUG(env []string, value string) []string {
	env = slices.DeleteFunc(env, func(entry string) bool { return strings.HasPrefix(entry, "GODEBUG=") })
	return append(env, "GODEBUG="+value)
}
