//go:build unix && !linux

package localcluster

import (
	"syscall"
)

// childAttr: Ctrl-C reaches only this process, which ends the child.
func childAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// KillChildren has nothing to do here: nodes start no process.
func KillChildren(int) {}
