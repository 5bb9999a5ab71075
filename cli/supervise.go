package cli

import (
	"context"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/supervise"
)

// prepareProcess sets up this process for running a node: it starts a supervisor. It may execute
// the program again, either in this process or, as PID 1 of a container, in a child process.
func prepareProcess(supervised bool) {
	if supervised {
		_ = server.Supervise() // a failure only makes failovers slower
	}
	runtime.UnlockOSThread()
}

func newSuperviseCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "supervise -- COMMAND [ARGUMENT]…",
		Short: "Run a server of your own so that other nodes learn of its end at once",
		Long: "Runs COMMAND in place of this process, with a supervisor: a small process that reports the end of\n" +
			"the node in it to the other nodes. They take its sessions over without waiting for its lease.\n" +
			"COMMAND must be the server itself, not a script that starts it. baton start does the same for itself.",
		Example: "  baton supervise -- ./my-server --port 7400",
		Args:    cobra.MinimumNArgs(1),
	}
	cmd.RunE = con.wrapRun(func(_ context.Context, args []string) error {
		return localError{supervise.Exec(args)}
	})
	return cmd
}
