// Jepsen-lite tortures a real cluster: node processes with real sockets and
// disks, behind proxies that cut, delay and lose on every path between them and
// their clients, and a nemesis that kills, pauses, moves and drains. What the
// clients saw is checked for linearizability, exactly-once effects, and single
// ownership.
//
// It needs no root, starts only its own children and takes them along when it
// ends, however it ends. Exit codes: 0 no violation, 1 it could not run, 2 wrong
// usage, 5 a violation, 6 undecided: a check only ran out of time, or the machine was too busy.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/nemesis"
	"github.com/baton-cluster/baton/test/jepsen-lite/netns"
)

// Exit codes.
const (
	exitOK        = 0
	exitFailed    = 1
	exitUsage     = 2
	exitViolation = 5
	exitUndecided = 6
	exitNoSpaces  = 77 // of the run within the namespace, which could not begin
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	os.Exit(program(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// program is main with everything given, so that tests can run it.
func program(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	o, asJSON, err := parse(args, stderr)
	if errors.Is(err, flag.ErrHelp) {
		return exitOK
	}
	if err != nil {
		fmt.Fprintln(stderr, "jepsen-lite:", err)
		return exitUsage
	}
	if o.spaces && !o.inside {
		code, why := again(ctx, args, stdout, stderr)
		if why == nil {
			return code
		}
		o.spaces = false
		o.skipped = append(o.skipped, fmt.Sprintf("network namespaces and firewall: %v; proxies cut instead", why))
		fmt.Fprintln(stderr, "jepsen-lite: left out:", o.skipped[0])
	}
	r, err := run(ctx, o)
	if errors.Is(err, errNoSpaces) {
		fmt.Fprintln(stderr, "jepsen-lite:", err)
		return exitNoSpaces
	}
	if err != nil {
		fmt.Fprintln(stderr, "jepsen-lite:", err)
		return exitFailed
	}
	if asJSON {
		enc := json.NewEncoder(stdout)
		enc.SetIndent("", "  ")
		if err := enc.Encode(r); err != nil {
			fmt.Fprintln(stderr, "jepsen-lite:", err)
			return exitFailed
		}
	} else {
		print(stdout, r)
	}
	return exitCodes[r.Verdict.Result]
}

// again runs this program within a network namespace that ends with it. why
// says why it could not start.
func again(ctx context.Context, args []string, stdout, stderr io.Writer) (code int, why error) {
	if err := netns.Usable(); err != nil {
		return 0, err
	}
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, self, append([]string{"--inside"}, args...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stdout, cmd.Stderr = stdout, stderr
	netns.Enter(cmd)
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	_ = cmd.Wait() // its exit code says how it went
	if code = cmd.ProcessState.ExitCode(); code == exitNoSpaces {
		return 0, errors.New("they cannot be made here; see above")
	}
	return code, nil
}

func parse(args []string, stderr io.Writer) (options, bool, error) {
	var o options
	var kinds string
	var asJSON, quiet bool
	f := flag.NewFlagSet("jepsen-lite", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&o.node, "node", "", "node program, as ./node builds it (default: built from this repository)")
	f.StringVar(&o.sdk, "sdk", "", "directory of the built TypeScript SDK, for the apps (default: that of this repository)")
	f.DurationVar(
		&o.duration,
		"duration",
		time.Minute,
		"how long load and faults last; waits for service, healing and checking come on top",
	)
	f.Uint64Var(&o.seed, "seed", 0, "what draws faults and load (0: a new one, which is printed)")
	f.IntVar(&o.nodes, "nodes", 3, "node processes; of an even number all but one vote")
	f.IntVar(&o.cells, "cells", 1, "grow to so many cells of three nodes and shrink back, under a lighter load, however long that takes")
	f.IntVar(&o.clients, "clients", 3, "client hosts")
	f.IntVar(&o.slots, "slots", len(slotKinds), "sessions under load at a time")
	f.IntVar(&o.accounts, "accounts", 100, "sessions that exchange messages, and run tasks and recurring alarms")
	f.DurationVar(&o.think, "think", 20*time.Millisecond, "mean pause of a worker between its operations")
	f.StringVar(&kinds, "faults", "all", "comma-separated kinds of faults, all or none")
	f.StringVar(&o.dir, "keep", "", "put data and logs here, and leave them")
	f.StringVar(
		&o.page,
		"report",
		"",
		"write the report as one HTML page to this file (default: into the directory of --keep, or else run/jepsen in the repository)",
	)
	f.BoolVar(&o.spaces, "namespaces", false, "give hosts network namespaces and a firewall, where this is root on a Linux that has them")
	f.BoolVar(&o.inside, "inside", false, "for itself: it runs in the namespace already")
	f.BoolVar(&o.failFast, "fail-fast", false, "end the run at its first finding, as a run with several cells does")
	f.BoolVar(&asJSON, "json", false, "print the report as one JSON object")
	f.BoolVar(&quiet, "q", false, "no progress on standard error")
	if err := f.Parse(args); err != nil {
		return o, false, err
	}
	if o.cells > 1 { // other defaults
		o.nodes, o.clients, o.slots, o.accounts, o.think = cellSize*o.cells, 2, len(cellSlotKinds), 12, 150*time.Millisecond
		_ = f.Parse(args) // it has succeeded before
		o.failFast = true
	}
	if !quiet {
		o.progress = stderr
	}
	for o.seed == 0 {
		o.seed = rand.Uint64N(1 << 32)
	}
	f.Visit(func(g *flag.Flag) {
		switch g.Name {
		case "namespaces", "nodes", "cells", "clients", "slots", "accounts", "think", "faults":
			o.args = append(o.args, "--"+g.Name+"="+g.Value.String())
		}
	})
	o.args = append(o.args, fmt.Sprint("--seed=", o.seed))
	var err error
	o.kinds, err = parseKinds(kinds)
	o.opening = kinds == "all"
	if o.inside && kinds == "all" {
		o.kinds = append(slices.Clone(o.kinds), nemesis.LinkDown)
	}
	switch {
	case err != nil:
	case f.NArg() > 0:
		err = fmt.Errorf("%q is no flag", f.Arg(0))
	case o.cells < 1 || o.cells > 1 && (o.nodes != cellSize*o.cells || kinds != "all" && kinds != "none"):
		err = errors.New("want at least one cell; several cells have three nodes each, and all faults or none")
	case o.duration < time.Second || o.nodes < 1 || o.nodes >= mesh.NodesMax || o.clients < 1 || o.clients > mesh.ClientsMax || o.slots < 1 || o.accounts < 1 || o.think < 0:
		err = errors.New("want a duration of at least 1s, 1 to 50 nodes and clients, and at least one slot")
	}
	return o, asJSON, err
}

func parseKinds(s string) ([]nemesis.Kind, error) {
	switch s {
	case "all":
		return nemesis.Kinds, nil
	case "none":
		return nil, nil
	}
	var out []nemesis.Kind
	known := slices.Concat(nemesis.Kinds, nemesis.OptionalKinds)
	for _, k := range strings.Split(s, ",") {
		if !slices.Contains(known, nemesis.Kind(k)) {
			return nil, fmt.Errorf("no fault is called %q; there are %v", k, known)
		}
		out = append(out, nemesis.Kind(k))
	}
	return out, nil
}

// print is the report for people. It ends with the verdict. The page has the statistics.
func print(w io.Writer, r report) {
	fmt.Fprintln(w)
	printFindings(w, "VIOLATION ", r.Violations)
	printFindings(w, "", r.Undecided)
	for _, what := range r.Skipped {
		fmt.Fprintln(w, "left out:", what)
	}
	if r.Page != "" {
		fmt.Fprintln(w, "chart and report:", r.Page)
	}
	if !r.OK {
		fmt.Fprintf(w, "Data and logs are in %s. To repeat the run:\n%s\n", r.Dir, replay(r))
	} else if r.Verdict.exceedsBound() {
		fmt.Fprintf(
			w,
			"A wait was above its bound. The tester held packets for up to %d ms, and %s/clients.log has the clients' attempts.\n",
			r.DelayUS/1000,
			r.Dir,
		)
	}
	fmt.Fprintf(w, "\n%s\n", r.Conclusion())
	for _, f := range r.Verdict.Figures() {
		fmt.Fprintf(w, "%-24s%s\n", f.Name, f.Value)
	}
}

func printFindings(w io.Writer, prefix string, findings []check.Violation) {
	const most = 50
	for _, v := range findings[:min(len(findings), most)] {
		fmt.Fprintf(w, "%s%s\n", prefix, v)
	}
	if len(findings) > most {
		fmt.Fprintf(w, "… and %d more\n", len(findings)-most)
	}
}
