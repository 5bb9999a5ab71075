// Command overload offers three real nodes a multiple of the calls that they can serve, and counts those that are served
// in time. Run it with `make bench-overload`; see ../README.md. It needs Linux, taskset and two processors.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

var (
	selected = harness.ListFlag("ops", listBenchmarks(), listBenchmarks(), "the benchmarks")
	factor   = flag.Float64("factor", 3, "the offered load, as a multiple of the capacity")
	patience = flag.Duration("patience", time.Second, "how long a caller waits")
	sessions = flag.Int("sessions", 1000, "sessions, which get the calls in turn")
	users    = flag.Int("users", 200, "users of pages, each with one WebSocket and an equal part of the sessions")
	profile  = flag.String("profile", "lan", "the nodes' timing profile")
)

func main() {
	// The nodes need this program's handlers, so they are this program, with a command such as "start".
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		cli.Main(newApp())
	}
	harness.Main(harness.Options{Turns: 1, Duration: 20 * time.Second, WarmUp: time.Second}, measureAll)
}

func measureAll(ctx context.Context, r *harness.Run) error {
	if *factor <= 0 || *patience <= 0 || *sessions < 1 || *users < 1 {
		return errors.New("-factor, -patience, -sessions and -users must be positive")
	}
	// The nodes and the app inherit the first processor. Then this process goes to the second.
	if err := pin(0); err != nil {
		return err
	}
	cluster, err := nodes.Start(ctx, "", "", *profile)
	if err != nil {
		return err
	}
	defer cluster.Close()
	script, err := counter.Bundle(ctx, root(), root(), cluster.Dir)
	if err != nil {
		return err
	}
	app, err := counter.StartApp(ctx, cluster.Cluster, script)
	if err != nil {
		return err
	}
	defer app.Close()
	if err := pin(1); err != nil {
		return err
	}
	all, err := cluster.Open(ctx, nodes.Placement{Sessions: *sessions, Conns: 9, Roles: nodes.Everywhere, Type: counter.Type})
	if err != nil {
		return err
	}
	defer all.Close()
	c := newCallers(all, app.Endpoints(all.Nodes))
	if slices.ContainsFunc(*selected, func(name string) bool { return strings.HasPrefix(name, "page-") }) {
		if c.pages, err = startPages(ctx, cluster.WebURLs(), c.endpoints[0].Token); err != nil {
			return err
		}
		defer c.pages.close()
	}
	for _, b := range benchmarks {
		if !slices.Contains(*selected, b.name) {
			continue
		}
		turn := func(ctx context.Context) (harness.Figures, error) { return measure(ctx, r.Options, c, b) }
		if err := r.Compare(ctx, b.name, harness.Side{Name: "baton", Turn: turn}); err != nil {
			return err
		}
	}
	return nil
}

// root returns the repository, in which make runs this program.
func root() string {
	dir, _ := os.Getwd()
	return dir
}

// pin confines all threads of this process to one processor.
func pin(processor int) error {
	out, err := exec.Command("taskset", "-a", "-p", "-c", strconv.Itoa(processor), strconv.Itoa(os.Getpid())).CombinedOutput()
	if err != nil {
		return fmt.Errorf("taskset: %w: %s", err, out)
	}
	return nil
}
