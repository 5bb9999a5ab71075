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

// Options adapt the command line to a program. The zero value gives that of bin/baton.
type Options struct {
	// Version is printed by "version", and shown by "status". Empty: "dev".
	Version string
	// Configure, if set, may change a node's configuration after the flags have been applied:
	// it sets Mux and Authorize, for example. An error ends "start" with exit code 1.
	Configure func(*server.Config) error
	// Started, if set, gets the node once it serves clients, for [server.Node.Call] and
	// [server.Node.Access]. It must return; "start" stops the node.
	Started func(*server.Node)
}

// A parent-death signal belongs to the main thread, and an exec on another thread loses it. So
// the main goroutine keeps that thread until prepare is done.
func init() { runtime.LockOSThread() }

// Main runs the command in os.Args and exits with its code: 0 done, 1 failed, 2 wrong usage, 3 no
// cluster was reached, 4 the cluster refused, 5 a check found a violation.
//
// Call it first in func main: "start" executes the program again, as its own supervisor, and
// "dev" and "demo" run it as their nodes.
func Main(o Options) {
	cobra.EnableCommandSorting = false // the help has the order of commandGroups
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	p := &program{
		Options: o,
		console: console{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Env: os.LookupEnv},
		Signals: signals,
		Prepare: prepare,
		Fit:     fitProcessors,
	}
	os.Exit(p.Run(context.Background(), os.Args[1:]))
}
