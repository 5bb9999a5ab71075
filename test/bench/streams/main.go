// Command streams compares streams with calls on three real nodes: the processor time of an echoed message and of a
// task's token, and the pause after kill -9. Run it with `make bench-streams`; see ../README.md. It needs Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// benchmarks run in this order. The one that disturbs the nodes comes last.
var benchmarks = []struct {
	name string
	run  func(*bench, context.Context) error
}{
	{"echo", (*bench).compareEcho},
	{"noise", (*bench).compareCalls},
	{"token", (*bench).compareTokens},
	{"failover", (*bench).compareFailover},
}

var (
	selected   = harness.ListFlag("ops", listBenchmarks(), listBenchmarks(), "the benchmarks")
	clients    = flag.Int("clients", 64, "for echo and noise: sessions, each with one message or call in flight")
	conns      = flag.Int("conns", 9, "connections that the sessions share")
	valueBytes = flag.Int("value-bytes", 128, "size of an echoed message, and of a call's input and reply")
	taskCount  = flag.Int("streams", 200, "for token: sessions, each with one stream and its task")
	tokenRate  = flag.Int("token-rate", 50, "for token: tokens a second of each task")
	callRate   = flag.Int("call-rate", 4000, "for token: calls a second of all paced callers together")
)

func listBenchmarks() (names []string) {
	for _, b := range benchmarks {
		names = append(names, b.name)
	}
	return names
}

func main() {
	// The nodes need this program's handlers, so they are this program, with a command such as "start".
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		cli.Main(newApp())
	}
	harness.Main(harness.Options{Turns: 5, Duration: 800 * time.Millisecond, WarmUp: 200 * time.Millisecond}, compare)
}

// bench is a run with its nodes.
type bench struct {
	*harness.Run
	cluster *nodes.Cluster
	text    string
}

func compare(ctx context.Context, r *harness.Run) error {
	if min(*clients, *conns, *valueBytes, *taskCount, *tokenRate, *callRate) < 1 {
		return errors.New("-clients, -conns, -value-bytes, -streams, -token-rate and -call-rate must be positive")
	}
	cluster, err := nodes.Start(ctx, "", "", "lan")
	if err != nil {
		return err
	}
	defer cluster.Close()
	b := &bench{Run: r, cluster: cluster, text: strings.Repeat("x", *valueBytes)}
	for _, benchmark := range benchmarks {
		if !slices.Contains(*selected, benchmark.name) {
			continue
		}
		if err := benchmark.run(b, ctx); err != nil {
			return err
		}
	}
	return nil
}
