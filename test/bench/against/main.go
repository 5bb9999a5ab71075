// Command against compares two builds of Baton, from release 0.7.0 on. It runs three nodes of the new build, and twice
// three of the old, and lets the clusters take turns. Run it with `make bench-against`; see ../README.md. It needs
// Linux and git.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
)

var (
	oldRevision   = flag.String("old", "HEAD", "the commit to compare with, or the path of a program")
	newRevision   = flag.String("new", "", "the commit to measure, or the path of a program (default: the working tree)")
	selected      = harness.ListFlag("ops", listBenchmarks(), defaultBenchmarks, "the benchmarks")
	clients       = flag.Int("clients", 64, "clients under load, each with a session and one request in flight")
	conns         = flag.Int("conns", 9, "connections that the sessions share")
	valueBytes    = flag.Int("value-bytes", 128, "size of values")
	rate          = flag.Int("rate", 1000, "writes a second of all clients together in the benchmark paced")
	longTurns     = flag.Int("long-turns", 5, "replaces -turns in the benchmarks whose turns take a second or more")
	sessionCount  = flag.Int("sessions", 500, "sessions of the node that is drained or killed")
	pageCount     = flag.Int("pages", 3000, "idle pages in the benchmark pages")
	followerCount = flag.Int("followers", 1000, "pages in the benchmark followers")
	replyCount    = flag.Int("replies", 96_000, "calls in the benchmark replies")
)

func main() {
	harness.Main(harness.Options{Turns: 15, Duration: 300 * time.Millisecond, WarmUp: 100 * time.Millisecond}, compareCommits)
}

func compareCommits(ctx context.Context, r *harness.Run) error {
	if min(*clients, *conns, *sessionCount, *rate, *longTurns, *pageCount, *followerCount, *replyCount) < 1 || *valueBytes < 0 {
		return errors.New("-rate and all counts must be positive, and -value-bytes must not be negative")
	}
	dir, err := os.MkdirTemp("", "baton-against-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var builds []*build
	for _, b := range []*build{{name: "new", revision: *newRevision}, {name: "old", revision: *oldRevision}} {
		r.Logf("preparing %s", b.name)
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
	return compareNodes(ctx, r, builds[0], builds[1])
}

// compareNodes runs one cluster of the new build, and two of the old build. The difference between those two is the noise
// of the run.
func compareNodes(ctx context.Context, r *harness.Run, newBuild, oldBuild *build) error {
	sides := []*side{{name: "new", build: newBuild}, {name: "old", build: oldBuild}, {name: "control", build: oldBuild}}
	for _, s := range sides {
		s.options = r.Options
	}
	for _, b := range chosen(shapes) {
		if err := b.compare(ctx, r, sides); err != nil {
			return err
		}
	}
	if len(chosen(benchmarks)) == 0 {
		return nil
	}
	for _, s := range sides {
		defer s.close()
		if err := s.start(ctx); err != nil {
			return fmt.Errorf("starting %s: %w", s.name, err)
		}
	}
	for _, b := range chosen(benchmarks) {
		if b.name == "http" && sides[0].app == nil {
			r.Note("SKIPPED http: %v", counter.ErrNoSDK)
			continue
		}
		if err := b.compare(ctx, r, sides); err != nil {
			return err
		}
	}
	return nil
}

// compare sets the benchmark up on all sides, and lets them take turns.
func (b benchmark) compare(ctx context.Context, r *harness.Run, sides []*side) error {
	compared := make([]harness.Side, len(sides))
	var group errgroup.Group
	for i, s := range sides {
		defer s.endBenchmark()
		compared[i].Name = s.name
		group.Go(func() (err error) {
			if compared[i].Turn, err = b.setUp(s, ctx); err != nil {
				return fmt.Errorf("setting up %s, %s: %w", b.name, s.name, err)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	if b.once {
		return r.CompareOnce(ctx, b.name, compared...)
	}
	if b.long {
		return r.CompareTurns(ctx, b.name, *longTurns, compared...)
	}
	return r.Compare(ctx, b.name, compared...)
}

// chosen returns the benchmarks of a list that -ops names.
func chosen(list []benchmark) []benchmark {
	return slices.DeleteFunc(slices.Clone(list), func(b benchmark) bool { return !slices.Contains(*selected, b.name) })
}

var defaultBenchmarks = strings.Fields("apply idle idleclients put paced put1 http move drain failover")

func listBenchmarks() []string {
	names := []string{"apply"}
	for _, b := range slices.Concat(shapes, benchmarks) {
		names = append(names, b.name)
	}
	return names
}
