// Package extension lets package extras add commands to package cli, which other programs then do not link.
package extension

import (
	"context"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/handlers"
)

// Commands returns further commands, by the title of their group in the help. It is nil unless a program has set it
// before it calls cli.Main.
var Commands func(Console) map[string][]*cobra.Command

// DemoMux returns the handlers that "start --app demo" runs on the node with the given name. It is set together with Commands.
var DemoMux func(node string) *handlers.Mux

// Console gives a command the output, the flags and the exit codes that all commands share.
type Console interface {
	// Run adapts a command's body to cobra's RunE.
	Run(body func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error
	// Print prints v as JSON if --json is set, and otherwise calls text with standard output.
	Print(v any, text func(io.Writer))
	// Logf prints a line of progress, unless --quiet is set.
	Logf(format string, args ...any)
	// Progress returns the writer for progress, which is nil with --quiet.
	Progress() (w io.Writer, isTerminal bool)
	// Colorize makes text green if good is set and otherwise red, if w supports color.
	Colorize(w io.Writer, good bool, text string) string
	// FormatMicros formats a duration in microseconds.
	FormatMicros(us int64) string

	// AddClientFlags adds the flags with which a client finds a cluster. Call cluster after they are parsed.
	AddClientFlags(cmd *cobra.Command) (cluster func() (Cluster, error))
	// NameCluster prints which cluster the command is about to change, unless --quiet or --json is set.
	NameCluster(ctx context.Context, c Cluster)
	// CheckAddr returns a usage error unless the value of a flag is HOST:PORT.
	CheckAddr(flag, addr string) error

	// UsageError marks err as an invalid command line, and suggests the help of command.
	UsageError(err error, command string) error
	// LocalError marks err as a failure on this machine.
	LocalError(err error) error
	// PrintedError marks err as a failure whose result has been printed.
	PrintedError(err error) error
	// Violation returns the error of a check that has found a violation, and has printed it.
	Violation(message string) error
}

// Cluster holds the values of the flags of Console.AddClientFlags.
type Cluster struct {
	MgmtAddrs []string
	UserAddrs []string
	PKI       string
	Timeout   time.Duration
	Identity  string
}
