// Package cli is Baton's command line. The binary bin/baton calls it, and so can a program of your
// own: its "start" command then runs a node with your handlers, and it has the commands that
// operate a cluster, too. Package extras adds new, demo and bench.
package cli

import (
	"context"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/handlers"
)

// Linux ties the parent-death signal to the main thread, and an exec from another thread loses it.
// So the main goroutine stays locked to that thread until prepareProcess is done.
func init() { runtime.LockOSThread() }

// Main runs the command in os.Args and exits with its code: 0 done, 1 failed, 2 wrong usage, 3 no
// cluster was reached, 4 the cluster refused, 5 a check found a violation.
//
// The program's nodes run the handlers of mux. With nil they run [handlers.KV], as in bin/baton.
//
// Call it early in func main: "start" executes the program again from its beginning, in the same
// process and as its own supervisor, and "dev" runs it as its nodes.
func Main(mux *handlers.Mux, opts ...Option) {
	if len(os.Args) > 1 && os.Args[1] == "start" {
		quietSysmon() // before the flags are parsed, because a file that they name may be a pipe
	}
	o := options{mux: mux}
	for _, apply := range opts {
		apply(&o)
	}
	cobra.EnableCommandSorting = false // --help lists the commands in the order of commandGroups
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	p := &program{
		options: o,
		console: console{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: os.LookupEnv},
		Signals: signals,
		Prepare: prepareProcess,
	}
	os.Exit(p.Run(context.Background(), os.Args[1:]))
}
