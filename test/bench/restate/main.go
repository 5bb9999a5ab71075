// Command restate compares Baton with Restate. Each runs a counter in TypeScript on three nodes, and
// gets the same HTTP calls with idempotency keys. It needs Linux; run it with `make bench-restate`.
//
// It fails if a call is lost or doubled, but judges no figure.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A system is a cluster of three nodes with the counter's app.
type system interface {
	// start starts the nodes and the app, with their data and logs in dir.
	start(ctx context.Context, dir string) error
	// endpoints returns the address of the counter's method at each node.
	endpoints() []endpoint
	// pids returns the processes of the nodes and of the app, without their children.
	pids() (nodes, apps []int)
	// findLeader returns a function that sends SIGKILL to a leader's process.
	findLeader(ctx context.Context) (kill func(), err error)
	// close kills all processes. It may follow a failed start.
	close()
}

// A deployer is a system whose deploys are measured.
type deployer interface {
	// deploy replaces the app's process with a new process.
	deploy(ctx context.Context) error
}

type options struct {
	systems, parts   []string
	baton            string
	keys             int
	warmup, duration time.Duration
}

func main() {
	o, err := parseFlags()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func parseFlags() (o options, err error) {
	systems := listFlag("systems", "baton,restate", "the systems to run, one after the other")
	parts := listFlag("parts", "speed,deploy,kill", "the measurements; only Baton has deploy")
	flag.StringVar(&o.baton, "baton", "../../../bin/baton", "the program of Baton's nodes")
	flag.IntVar(&o.keys, "keys", 64, "the number of counters, each with one call in flight")
	flag.DurationVar(&o.warmup, "warmup", 5*time.Second, "the time of full load before the measurements")
	flag.DurationVar(&o.duration, "duration", 10*time.Second, "the time for which speed is measured")
	flag.Parse()
	if flag.NArg() > 0 || o.keys < 1 || o.duration <= 0 {
		return o, errors.New("-keys and -duration must be positive, and there are no arguments: see -help")
	}
	if o.systems, err = systems(); err == nil {
		o.parts, err = parts()
	}
	return o, err
}

// listFlag defines a flag whose value is a subset of the comma-separated choices. The returned
// function parses the value.
func listFlag(name, choices, usage string) func() ([]string, error) {
	value := flag.String(name, choices, usage)
	return func() ([]string, error) {
		items := strings.Split(*value, ",")
		for _, item := range items {
			if !slices.Contains(strings.Split(choices, ","), item) {
				return nil, fmt.Errorf("invalid -%s %q: choose from %s", name, item, choices)
			}
		}
		return items, nil
	}
}

func run(o options) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "bench-restate-")
	if err != nil {
		return err
	}
	loadAverage, _ := os.ReadFile("/proc/loadavg")
	fmt.Printf("%d keys, %s after a warm-up of %s, %d processors, load average %.4s\n", o.keys, o.duration, o.warmup, runtime.NumCPU(), loadAverage)

	var results []result
	for _, name := range o.systems {
		var s system = &restateSystem{}
		if name == "baton" {
			s = &batonSystem{program: o.baton}
		}
		fmt.Fprintf(os.Stderr, "running %s\n", name)
		r := result{name: name}
		err = r.measure(ctx, s, filepath.Join(dir, name), o)
		s.close()
		results = append(results, r)
		if err != nil {
			err = fmt.Errorf("%s: %w\nThe logs are in %s", name, err, dir)
			break
		}
	}
	printResults(os.Stdout, results)
	if err != nil {
		return err
	}
	return os.RemoveAll(dir)
}
