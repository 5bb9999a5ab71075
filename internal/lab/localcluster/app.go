package localcluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

const (
	// appStopTimeout is how long an app may take to exit after SIGTERM.
	appStopTimeout = 5 * time.Second
	// An app that exits by itself starts again after appRestartDelay. After appExitsMax exits in a row,
	// each within appStableAfter of its start, it waits for a change of its files.
	appRestartDelay = 200 * time.Millisecond
	appExitsMax     = 6
	appStableAfter  = 5 * time.Second
)

// AppRunner runs a user's app beside a Cluster, and restarts it when it exits or its files change.
type AppRunner struct {
	Command []string // the program and its arguments
	Env     []string // added to the environment of this process
	Changes <-chan string
	// Output gets the app's output, and a line for each restart.
	Output io.Writer
}

// Run runs the app until ctx ends. It fails if the app cannot be started.
func (a *AppRunner) Run(ctx context.Context) error {
	spawn := newSpawner()
	defer spawn.close()
	for exits := 0; ctx.Err() == nil; {
		cmd := exec.Command(a.Command[0], a.Command[1:]...)
		cmd.Stdout, cmd.Stderr, cmd.Env = a.Output, a.Output, append(os.Environ(), a.Env...)
		cmd.WaitDelay = time.Second // a child of the app may hold its output open
		p, err := spawn.startCommand(cmd)
		if err != nil {
			return err
		}
		began := time.Now()
		select {
		case <-ctx.Done():
		case file := <-a.Changes:
			fmt.Fprintf(a.Output, "%s has changed: restarting the app\n", file)
			exits = 0
		case <-p.Done:
			if exits++; time.Since(began) > appStableAfter {
				exits = 1
			}
		}
		stopProcessGroup(p)
		if exits > 0 && ctx.Err() == nil && a.awaitRestart(ctx, p, exits) {
			exits = 0
		}
	}
	return nil
}

// awaitRestart waits before an app that has exited starts again. It reports whether a file has changed.
func (a *AppRunner) awaitRestart(ctx context.Context, p *Process, exits int) bool {
	delay, next := time.After(appRestartDelay), "restarting it"
	if exits >= appExitsMax {
		delay, next = nil, "it starts again when a file changes"
	}
	fmt.Fprintf(a.Output, "`%s` has ended (%v): %s\n", strings.Join(a.Command, " "), p.cmd.ProcessState, next)
	select {
	case <-a.Changes:
		return true
	case <-delay:
	case <-ctx.Done():
	}
	return false
}

// stopProcessGroup ends a process and its children, such as the program that `npm start` runs.
func stopProcessGroup(p *Process) {
	_ = syscall.Kill(-p.PID(), syscall.SIGTERM)
	select {
	case <-p.Done:
	case <-time.After(appStopTimeout):
	}
	_ = syscall.Kill(-p.PID(), syscall.SIGKILL)
	<-p.Done
}
