package cli

import (
	"os"
	"syscall"
)

// execSelf replaces this process with a new run of the same program, with the environment env. It
// returns only on failure.
func execSelf(env []string) {
	if exe, err := os.Executable(); err == nil {
		_ = syscall.Exec(exe, os.Args, env)
	}
}
