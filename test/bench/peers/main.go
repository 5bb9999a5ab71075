// Command peers compares Baton with Restate and Rivet. Each runs a counter in TypeScript on three nodes, and gets the
// same HTTP calls with idempotency keys. It needs Linux; run it with `make bench-peers`.
//
// The part "workflow" compares workflows of ten empty steps with Restate's; see workflow.go.
//
// It fails if a call is lost or doubled, but judges no figure.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// A system is a cluster of three nodes with the counter's app.
type system interface {
	// start starts the nodes and the app, with their data and logs in dir.
	start(ctx context.Context, dir string) error
	// endpoints returns the address of the counter's method at each node.
	endpoints() []counter.Endpoint
	// meters count the processor time of all processes, but not that of the callers.
	meters() []harness.Meter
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

var (
	allPeers = []string{"restate", "rivet"}
	allParts = []string{"speed", "deploy", "kill", "workflow"}

	peers        = harness.ListFlag("peers", allPeers, allPeers, "the systems that take turns with Baton, one after the other")
	parts        = harness.ListFlag("parts", allParts, allParts, "the measurements; only Baton has deploy, and Rivet has no workflow")
	batonProgram = flag.String("baton", "../../../bin/baton", "the program of Baton's nodes")
	keyCount     = flag.Int("keys", 64, "the number of counters, each with one call in flight")
	partitions   = flag.Int("partitions", 1, "the partitions of a peer; with fewer, more calls share a write")
)

var newSystem = map[string]func() system{
	"baton":   func() system { return &batonSystem{file: "test/bench/counter/app.ts"} },
	"restate": func() system { return &restateSystem{} },
	"rivet":   func() system { return &rivetSystem{} },
}

func main() {
	harness.Main(
		harness.Options{Turns: 3, Duration: 10 * time.Second, WarmUp: 5 * time.Second},
		func(ctx context.Context, r *harness.Run) error {
			if *keyCount < 1 || *partitions < 1 {
				return errors.New("-keys and -partitions must be positive")
			}
			// With backtraces, each successful call costs Rivet 3.0.0 several times as much processor time.
			if err := os.Setenv("RUST_BACKTRACE", "0"); err != nil {
				return err
			}
			if err := compareCounters(ctx, r); err != nil {
				return err
			}
			return compareWorkflows(ctx, r)
		},
	)
}

// compareCounters runs the parts that call the counter, if any is selected.
func compareCounters(ctx context.Context, r *harness.Run) error {
	if !slices.ContainsFunc(*parts, func(part string) bool { return part != "workflow" }) {
		return nil
	}
	side := func(name string) harness.Side {
		return harness.Side{Name: name, Turn: func(ctx context.Context) (harness.Figures, error) {
			s := newSystem[name]()
			return runSystem(ctx, s, func() (harness.Figures, error) { return measure(ctx, r.Options, s) })
		}}
	}
	for _, peer := range *peers {
		if err := r.Compare(ctx, "beside_"+peer, side("baton"), side(peer)); err != nil {
			return err
		}
	}
	return nil
}

// runSystem is one turn. It starts a system anew, because a killed node stays down, and an idle system takes processor time.
func runSystem(ctx context.Context, s system, measure func() (harness.Figures, error)) (figures harness.Figures, _ error) {
	dir, err := os.MkdirTemp("", "bench-peers-")
	if err != nil {
		return nil, err
	}
	if err = s.start(ctx, dir); err == nil {
		figures, err = measure()
	}
	s.close()
	if err != nil {
		return nil, fmt.Errorf("%w\nThe logs are in %s", err, dir)
	}
	return figures, os.RemoveAll(dir)
}
