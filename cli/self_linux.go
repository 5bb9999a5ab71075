package cli

import (
	"os"
	"syscall"
)

// startOver restarts this program in this process; it returns only if it
// cannot.
func startOver(env []string) {
	if exe, err := os.Executable(); err == nil {
		_ = syscall.Exec(exe, os.Args, env)
	}
}
