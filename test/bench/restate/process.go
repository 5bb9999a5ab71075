package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// children starts processes that end with this program.
type children struct {
	spawner   *proc.Spawner
	processes []*proc.Process
}

// spawn starts program with additional environment variables, and its output in the file log.
func (c *children) spawn(log string, env []string, program ...string) (*proc.Process, error) {
	if c.spawner == nil {
		c.spawner = proc.NewSpawner()
	}
	p, err := c.spawner.Start("env", slices.Concat(env, program), log, nil)
	if err == nil {
		c.processes = append(c.processes, p)
	}
	return p, err
}

// spawnApp runs a TypeScript file, and waits until it has printed that it is ready.
func (c *children) spawnApp(ctx context.Context, log, file string, env ...string) (*proc.Process, error) {
	p, err := c.spawn(log, append(env, "NODE_ENV=production"), "node", file)
	if err != nil {
		return nil, err
	}
	notReady := func() error { return fmt.Errorf("%s is not ready: %s", file, proc.Tail(log, 1000)) }
	err = retryUntil(ctx, 20*time.Millisecond, func(context.Context) error {
		if p.Ended() || strings.Contains(proc.Tail(log, 1<<16), "app is ready") {
			return nil
		}
		return notReady()
	})
	if p.Ended() {
		err = notReady()
	}
	return p, err
}

func (c *children) killAll() {
	for _, p := range c.processes {
		p.Kill()
	}
	if c.spawner != nil {
		c.spawner.Close()
	}
}

// cpuTimes holds user and system time together.
type cpuTimes struct{ nodes, app, load time.Duration }

// perCall returns the times since before, divided by calls.
func (t cpuTimes) perCall(before cpuTimes, calls int) cpuTimes {
	n := time.Duration(calls)
	return cpuTimes{(t.nodes - before.nodes) / n, (t.app - before.app) / n, (t.load - before.load) / n}
}

// readCPUTimes reads the times of the given processes and of this program. The times of the nodes
// and apps include their direct children, such as Baton's supervisors.
func readCPUTimes(nodes, apps []int) (t cpuTimes) {
	// The positions in /proc/PID/stat after the program's name, and the unit of its times: see proc(5).
	const parentField, userField, systemField, tick = 1, 11, 12, 10 * time.Millisecond
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		stat, _ := os.ReadFile(dir + "/stat") // empty if the process has ended
		fields := strings.Fields(string(stat)[strings.LastIndexByte(string(stat), ')')+1:])
		if len(fields) <= systemField {
			continue
		}
		pid, parent := atoi(filepath.Base(dir)), atoi(fields[parentField])
		used := time.Duration(atoi(fields[userField])+atoi(fields[systemField])) * tick
		switch {
		case slices.Contains(nodes, pid), slices.Contains(nodes, parent):
			t.nodes += used
		case slices.Contains(apps, pid), slices.Contains(apps, parent):
			t.app += used
		case pid == os.Getpid():
			t.load += used
		}
	}
	return t
}

func atoi(s string) int {
	n, _ := strconv.Atoi(s)
	return n
}
