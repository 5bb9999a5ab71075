// Package cli is Baton's command line. The binary bin/baton calls it, and so can a program of your
// own: its "start" command then runs a node with your handlers, and it has all other commands, too.
package cli

import (
	"context"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/server"
)

// Options adapt the command line to your program. With the zero value it behaves like bin/baton.
type Options struct {
	// Version is the version that the "version" and "status" commands print. The default is "dev".
	Version string
	// Configure, if set, may change a node's configuration after the flags have been applied:
	// it sets Mux and Authorize, for example. An error ends "start" with exit code 1.
	Configure func(*server.Config) error
	// Started, if set, is called once the node serves clients, so that the program can use
	// [server.Node.Call] and [server.Node.Access]. It must not block, and need not stop the node.
	Started func(*server.Node)
}

// Linux ties the parent-death signal to the main thread, and an exec from another thread loses it.
// So the main goroutine stays locked to that thread until prepareProcess is done.
func init() { runtime.LockOSThread() }

// Main runs the command in os.Args and exits with its code: 0 done, 1 failed, 2 wrong usage, 3 no
// cluster was reached, 4 the cluster refused, 5 a check found a violation.
//
// Call it first in func main: "start" executes the program again, as its own supervisor, and
// "dev" and "demo" run it as their nodes.
func Main(o Options) {
	cobra.EnableCommandSorting = false // --help lists the commands in the order of commandGroups
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	p := &program{
		Options:          o,
		console:          console{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: os.LookupEnv},
		Signals:          signals,
		Prepare:          prepareProcess,
		AdjustProcessors: adjustProcessors,
	}
	os.Exit(p.Run(context.Background(), os.Args[1:]))
}
