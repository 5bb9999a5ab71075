// Command lost compares two builds of Baton on a network that loses packets. Each node has a network namespace of its
// own, and nothing outside this program's namespaces is touched. See ../README.md. It needs Linux, iproute2 and unshare.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

var (
	newProgram = flag.String("new", "bin/baton", "the program to measure")
	oldProgram = flag.String("old", "", "the program to compare with (required)")
	selected   = harness.ListFlag("ops", []string{"follower", "leader", "idle", "rough"}, []string{"follower", "leader"}, "the benchmarks")
	syncDelay  = flag.Duration(
		"sync-delay",
		20*time.Millisecond,
		"rough: how much longer each sync of a disk takes; needs strace unless it is 0",
	)
	lossShare  = flag.Float64("loss", 0.01, "rough: the share of packets that are lost")
	busyCount  = flag.Int("busy", 2, "rough: processes that keep a processor busy")
	stallTime  = flag.Duration("stall", 800*time.Millisecond, "rough: how long a node's process is stopped")
	stallEvery = flag.Duration("stall-every", 10*time.Second, "rough: the time between two stalls")

	majorityStall = flag.Duration(
		"majority-stall",
		3*time.Second,
		"rough: how long two of the three nodes are stopped, in each fourth stall; 0: never",
	)
	idleCount   = flag.Int("idle-clients", 3000, "rough: clients that make no call, each with a session whose TTL is a minute")
	idleSockets = flag.Int("idle-sockets", 300, "rough: the sockets that the idle clients share, each with its own connections")
)

func main() {
	if plan := os.Getenv(idleVariable); plan != "" {
		if err := serveIdleProcess(context.Background(), plan); err != nil {
			fmt.Fprintln(os.Stderr, "idle clients:", err)
			os.Exit(1)
		}
		return
	}
	if err := enterNamespaces(); err != nil {
		fmt.Fprintln(os.Stderr, "cannot make a network namespace:", err)
		os.Exit(1)
	}
	harness.Main(harness.Options{Turns: 10, Duration: 30 * time.Second, WarmUp: 2 * time.Second}, compareBuilds)
}

func compareBuilds(ctx context.Context, r *harness.Run) error {
	isRough := slices.Contains(*selected, "rough")
	if *idleSockets < 1 {
		return errors.New("-idle-sockets must be positive")
	}
	if *oldProgram == "" || isRough && len(*selected) > 1 {
		return errors.New("-old is required, and rough must run alone")
	}
	dir, err := os.MkdirTemp("", "baton-lost-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := createBridge(); err != nil {
		return err
	}
	var wrapper []string
	if isRough && *syncDelay > 0 {
		wrapper = slowSyncs(*syncDelay)
	}
	sides := []*side{{name: "new", program: *newProgram, subnet: 1}, {name: "old", program: *oldProgram, subnet: 2}}
	for _, s := range sides {
		defer s.close()
		if err := s.start(ctx, filepath.Join(dir, s.name), wrapper); err != nil {
			return fmt.Errorf("starting %s: %w", s.program, err)
		}
		r.Note("%s is %s", s.name, s.program)
	}
	if isRough {
		return compareInRoughConditions(ctx, r, sides, dir)
	}
	turns := map[string]func(*side, context.Context) (harness.Figures, error){
		"follower": func(s *side, ctx context.Context) (harness.Figures, error) {
			return s.lose(ctx, nodes.Follower, r.WarmUp)
		},
		"leader": func(s *side, ctx context.Context) (harness.Figures, error) {
			return s.lose(ctx, nodes.Leader, r.WarmUp)
		},
		"idle": (*side).idle,
	}
	for _, name := range *selected {
		var compared []harness.Side
		for _, s := range sides {
			compared = append(
				compared,
				harness.Side{Name: s.name, Turn: func(ctx context.Context) (harness.Figures, error) { return turns[name](s, ctx) }},
			)
		}
		if err := r.Compare(ctx, name, compared...); err != nil {
			return err
		}
	}
	return nil
}
