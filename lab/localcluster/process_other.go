//go:build unix && !linux

package localcluster

import (
	"syscall"
)

// childAttr puts the child in its own process group, so that Ctrl-C reaches
// only this process.
func childAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// KillChildren does nothing: nodes have child processes only on Linux.
func KillChildren(int) {}
