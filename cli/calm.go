package cli

import (
	"os"
	"slices"
	"strings"
)

// Go's runtime has a monitor thread that looks for processors stuck in system
// calls. It sleeps while the program has nothing to run, and after the next system
// call it looks every 20 µs for a while. A node is idle for a moment after every few
// requests, so this thread took a sixth to a quarter of a node's processor time.
// While a trace of the scheduler is requested the thread does not sleep, and slows
// down to one look in 10 ms. So `baton start` requests a trace, as rarely as possible:
// a line on standard error every 24 days.
//
// The price is that a processor stuck in a system call is passed on after up to
// 20 ms. Only calls to the disk last that long, and a node makes one at a time: where
// there is only one processor, the runtime gets a second one.
const (
	debugVar    = "GODEBUG"
	calmSetting = "schedtrace=2147483647" // ms, the most there is
)

// calmEnv returns env with the monitor calmed, and false if whoever set env has
// decided about traces.
func calmEnv(env []string) ([]string, bool) {
	calm := debugVar + "=" + calmSetting
	env = slices.Clone(env)
	i := slices.IndexFunc(env, func(s string) bool { return strings.HasPrefix(s, debugVar+"=") })
	switch {
	case i < 0:
		return append(env, calm), true
	case strings.Contains(env[i], "schedtrace="):
		return env, false
	}
	if have := strings.TrimPrefix(env[i], debugVar+"="); have != "" {
		calm += "," + have
	}
	env[i] = calm
	return env, true
}

// calmMonitor restarts this process with the setting, because the runtime reads
// it only at the start. It returns in the process that has it, if the
// environment has decided otherwise, and if a restart is impossible: then
// everything works, and costs more.
func calmMonitor() {
	if env, calm := calmEnv(os.Environ()); calm {
		startOver(env)
	}
}

// calmed reports whether this process's monitor is calm.
func calmed() bool { return strings.Contains(os.Getenv(debugVar), calmSetting) }
