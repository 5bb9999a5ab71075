// Command scenario measures moves, drains and failovers under load, and the cost of a write as a cluster grows:
//
//	go run ./test/bench/scenario pivot|drain|failover|herd|grow|handoff [flags]
//
// It starts nodes by running itself with the argument "start", or the program that --baton names.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const usage = `Usage: go run ./test/bench/scenario SCENARIO [flags]

  pivot      moves all sessions at once, repeatedly, while they are called
  drain      moves --sessions off a node while they are called
  failover   kills nodes one at a time, and reports when their sessions were served again
  herd       kills the node of --clients clients, each of which has its own connection
  grow       adds cells to a cluster, and reports the cost of a write and of idling at each size
  handoff    compares the pauses of moves across cells with those of moves within a cell

The last four start their nodes on this machine. pivot and drain do so with --self, and otherwise
use the cluster at --addr. Each flag can also be set in the environment, for example as BATON_ADDR.

Flags:
`

var scenarios = map[string]func(context.Context, *options) error{
	"pivot": benchPivot, "drain": benchDrain, "failover": benchFailover, "herd": benchHerd, "grow": benchGrow, "handoff": benchHandoff,
}

// The exit codes have the same meanings as in the baton command.
const (
	exitOK        = 0
	exitFailed    = 1
	exitUsage     = 2
	exitNoCluster = 3
	exitViolation = 5
)

// exitError is an error with a specific exit code.
type exitError struct {
	code int
	error
}

func main() {
	runNodeIfRequested()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, &options{stdout: os.Stdout, stderr: os.Stderr, setNice: setProcessNice}, os.Args[1:])
	stop()
	os.Exit(code)
}

// runNodeIfRequested runs a node, and does not return, if localcluster started this process.
func runNodeIfRequested() {
	if len(os.Args) > 1 && os.Args[1] == "start" {
		cli.Main(nil)
	}
}

// run executes one command line and returns the exit code.
func run(ctx context.Context, o *options, args []string) int {
	err := o.parse(args)
	if errors.Is(err, pflag.ErrHelp) {
		return exitOK
	}
	if err != nil {
		fmt.Fprintf(o.stderr, "scenario: %v\nRun it with --help for more.\n", err)
		return exitUsage
	}
	if err = scenarios[o.op](ctx, o); err == nil {
		return exitOK
	}
	fmt.Fprintln(o.stderr, "scenario:", err)
	var exit *exitError
	switch {
	case errors.As(err, &exit):
		return exit.code
	case !o.self && localcluster.IsUnreachable(err):
		return exitNoCluster
	}
	return exitFailed
}

// startCluster starts three nodes on this machine with a timing profile, and points o.remote at them.
func (o *options) startCluster(ctx context.Context, profile string) (*localcluster.Cluster, error) {
	c, err := localcluster.New(o.binary, "", 0)
	if err != nil {
		return nil, err
	}
	c.SetProfile(profile)
	c.KeepPlacement()
	o.logf("starting three nodes")
	if err := c.Run(ctx); err != nil {
		c.Close()
		return nil, err
	}
	o.remote.UseLocal(c)
	return c, nil
}

// print writes a result to standard output: as JSON with --json, and otherwise by calling text.
func (o *options) print(result any, text func(io.Writer)) {
	if !o.json {
		text(o.stdout)
		return
	}
	_ = harness.WriteJSON(o.stdout, result)
}

// logf prints a line of progress to standard error, unless --quiet is set.
func (o *options) logf(format string, args ...any) {
	if !o.quiet {
		fmt.Fprintf(o.stderr, format+"\n", args...)
	}
}
