package localcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// appStopTimeout is how long an app may take to exit after SIGTERM.
	appStopTimeout = 5 * time.Second
	// appLeaveTimeout is the further time that the old process gets in a deploy. It is the SDKs' default period of grace.
	appLeaveTimeout = 90 * time.Second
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
	// Output gets the app's standard output, and a line for each restart. Errors gets its standard error.
	Output, Errors io.Writer

	once    sync.Once
	orders  chan order
	leaving sync.WaitGroup // the old processes of deploys
}

// order asks Run to kill the app, or to deploy it if countApps is set.
type order struct {
	ctx       context.Context
	countApps func(context.Context) int
	done      chan error
}

func (a *AppRunner) orderQueue() chan order {
	a.once.Do(func() { a.orders = make(chan order) })
	return a.orders
}

// Kill ends the app with SIGKILL. Run starts it again.
func (a *AppRunner) Kill(ctx context.Context) error { return a.Deploy(ctx, nil) }

// Deploy starts a new process of the app, waits until countApps has risen, and then lets the old process leave.
// If it fails, the old process stays.
func (a *AppRunner) Deploy(ctx context.Context, countApps func(context.Context) int) error {
	o := order{ctx, countApps, make(chan error, 1)}
	select {
	case a.orderQueue() <- o:
		return <-o.done
	case <-ctx.Done():
		return errors.New("the app does not run")
	}
}

// Run runs the app until ctx ends. It fails if the app cannot be started.
func (a *AppRunner) Run(ctx context.Context) error {
	spawn := newSpawner()
	defer spawn.close()
	ctx, cancel := context.WithCancel(ctx)
	defer a.leaving.Wait()
	defer cancel()
	for exits := 0; ctx.Err() == nil; {
		p, err := a.start(spawn)
		if err != nil {
			return err
		}
		began := time.Now()
		for running := true; running; {
			running = false
			select {
			case <-ctx.Done():
			case file := <-a.Changes:
				fmt.Fprintf(a.Output, "%s has changed: restarting the app\n", file)
				exits = 0
			case <-p.Done:
				exits++
				if time.Since(began) > appStableAfter {
					exits = 1
				}
			case o := <-a.orderQueue():
				if running = o.countApps != nil; running {
					p = a.replace(ctx, spawn, p, o)
				} else {
					exits = 1
					err := syscall.Kill(-p.PID(), syscall.SIGKILL)
					<-p.Done
					o.done <- err
				}
			}
		}
		stopProcessGroup(ctx, p, 0)
		if exits > 0 && ctx.Err() == nil && a.awaitRestart(ctx, p, exits) {
			exits = 0
		}
	}
	return nil
}

func (a *AppRunner) start(spawn *spawner) (*Process, error) {
	cmd := exec.Command(a.Command[0], a.Command[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.Env = a.Output, a.Errors, append(os.Environ(), a.Env...)
	cmd.WaitDelay = time.Second // a child of the app may hold its output open
	return spawn.startCommand(cmd)
}

// replace carries out a deploy, and returns the process that remains. It does not wait for the old process, whose end completes the order.
func (a *AppRunner) replace(ctx context.Context, spawn *spawner, old *Process, o order) *Process {
	before := max(o.countApps(o.ctx), 1) // the old process may still be connecting
	next, err := a.start(spawn)
	if err != nil {
		o.done <- err
		return old
	}
	for err == nil && o.countApps(o.ctx) <= before {
		select {
		case <-next.Done:
			err = fmt.Errorf("the new process has ended (%v), so the old one stays", next.cmd.ProcessState)
		case <-o.ctx.Done():
			err = errors.New("the new process has not connected in time, so the old one stays")
		case <-ctx.Done():
			err = ctx.Err()
		case <-time.After(healthPollEvery):
		}
	}
	if err != nil {
		stopProcessGroup(ctx, next, 0)
		o.done <- err
		return old
	}
	fmt.Fprintf(a.Output, "deploying the app: pid %d has connected, and pid %d leaves\n", next.PID(), old.PID())
	a.leaving.Go(func() {
		stopProcessGroup(ctx, old, appLeaveTimeout)
		o.done <- nil
	})
	return next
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

// stopProcessGroup ends a process and its children, such as the program that `npm start` runs. The process has
// appStopTimeout to exit, after a grace that ctx cuts short.
func stopProcessGroup(ctx context.Context, p *Process, grace time.Duration) {
	_ = syscall.Kill(-p.PID(), syscall.SIGTERM)
	select {
	case <-p.Done:
	case <-ctx.Done():
	case <-time.After(grace):
	}
	select {
	case <-p.Done:
	case <-time.After(appStopTimeout):
	}
	_ = syscall.Kill(-p.PID(), syscall.SIGKILL)
	<-p.Done
}
