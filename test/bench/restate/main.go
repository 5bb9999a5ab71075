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
	// meters count the processor time of the nodes and of the app.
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
	allSystems = []string{"baton", "restate"}
	allParts   = []string{"speed", "deploy", "kill"}

	systems      = harness.ListFlag("systems", allSystems, allSystems, "the systems to run, one after the other")
	parts        = harness.ListFlag("parts", allParts, allParts, "the measurements; only Baton has deploy")
	batonProgram = flag.String("baton", "../../../bin/baton", "the program of Baton's nodes")
	keyCount     = flag.Int("keys", 64, "the number of counters, each with one call in flight")
)

func main() {
	harness.Main(harness.Options{Turns: 1, Duration: 10 * time.Second, WarmUp: 5 * time.Second}, func(ctx context.Context, r *harness.Run) error {
		if *keyCount < 1 {
			return errors.New("-keys must be positive")
		}
		var sides []harness.Side
		for _, name := range *systems {
			sides = append(sides, harness.Side{Name: name, Turn: func(ctx context.Context) (harness.Figures, error) {
				return runSystem(ctx, r.Options, name)
			}})
		}
		return r.Compare(ctx, "counter", sides...)
	})
}

// runSystem is one turn. It starts a system anew, because a killed node stays down, and an idle system takes processor time.
func runSystem(ctx context.Context, o harness.Options, name string) (harness.Figures, error) {
	dir, err := os.MkdirTemp("", "bench-restate-")
	if err != nil {
		return nil, err
	}
	var s system = &restateSystem{}
	if name == "baton" {
		s = &batonSystem{}
	}
	figures, err := measure(ctx, o, s, dir)
	s.close()
	if err != nil {
		return nil, fmt.Errorf("%w\nThe logs are in %s", err, dir)
	}
	return figures, os.RemoveAll(dir)
}
