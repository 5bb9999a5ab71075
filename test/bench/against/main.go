// Command against compares two commits of Baton, from release 0.3.0 on. It builds both, runs three nodes of each, and
// lets them take turns. Run it with `make bench-against`; see ../README.md. It needs Linux and git.
package main

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

var (
	oldRevision  = flag.String("old", "HEAD", "the commit to compare with")
	newRevision  = flag.String("new", "", "the commit to measure (default: the working tree)")
	selected     = harness.ListFlag("ops", listBenchmarks(), defaultBenchmarks, "the benchmarks")
	clients      = flag.Int("clients", 64, "clients under load, each with a session and one request in flight")
	conns        = flag.Int("conns", 9, "connections that the sessions share")
	valueBytes   = flag.Int("value-bytes", 128, "size of values")
	sessionCount = flag.Int("sessions", 500, "sessions of the node that is drained or killed")
)

func main() {
	harness.Main(harness.Options{Turns: 7, Duration: time.Second, WarmUp: 200 * time.Millisecond}, compareCommits)
}

// side is a build with its running nodes.
type side struct {
	*build
	options harness.Options
	cluster *nodes.Cluster
	app     *counter.App // nil unless the benchmark http runs
}

func compareCommits(ctx context.Context, r *harness.Run) error {
	if *clients < 1 || *conns < 1 || *sessionCount < 1 || *valueBytes < 0 {
		return errors.New("-clients, -conns and -sessions must be positive, and -value-bytes must not be negative")
	}
	dir, err := os.MkdirTemp("", "baton-against-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var builds []*build
	for _, b := range []*build{{name: "new", revision: *newRevision}, {name: "old", revision: *oldRevision}} {
		r.Logf("building %s", b.name)
		if err := b.prepare(ctx, filepath.Join(dir, b.name)); err != nil {
			return err
		}
		r.Note("%s is %s", b.name, b.description)
		builds = append(builds, b)
	}
	if slices.Contains(*selected, "apply") {
		if err := compareInstructions(ctx, r, builds); err != nil {
			return err
		}
	}
	if slices.Equal(*selected, []string{"apply"}) {
		return nil
	}
	return compareNodes(ctx, r, builds)
}

func compareNodes(ctx context.Context, r *harness.Run, builds []*build) error {
	var sides []*side
	for _, b := range builds {
		cluster, err := nodes.Start(ctx, b.program, filepath.Join(b.dir, "nodes"), "lan")
		if err != nil {
			return err
		}
		defer cluster.Close()
		s := &side{build: b, options: r.Options, cluster: cluster}
		if b.script != "" && slices.Contains(*selected, "http") {
			if s.app, err = counter.StartApp(ctx, cluster.Cluster, b.script); err != nil {
				return err
			}
			defer s.app.Close()
		}
		sides = append(sides, s)
	}
	for _, b := range benchmarks {
		if !slices.Contains(*selected, b.name) {
			continue
		}
		if b.name == "http" && sides[0].app == nil {
			r.Note("SKIPPED http: %v", counter.ErrNoSDK)
			continue
		}
		var turns []harness.Side
		for _, s := range sides {
			turns = append(
				turns,
				harness.Side{Name: s.name, Turn: func(ctx context.Context) (harness.Figures, error) { return b.turn(s, ctx) }},
			)
		}
		if err := r.Compare(ctx, b.name, turns...); err != nil {
			return err
		}
	}
	return nil
}

var defaultBenchmarks = strings.Fields("apply put http move drain failover")

func listBenchmarks() []string {
	names := []string{"apply"}
	for _, b := range benchmarks {
		names = append(names, b.name)
	}
	return names
}
