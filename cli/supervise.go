package cli

import (
	"context"
	"os"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/supervise"
	"github.com/baton-cluster/baton/server"
)

// prepare makes this process fit to be a node. It may start the program again, in this
// process or, in a container, as a child of it.
func prepare(tuneScheduler, supervised bool) {
	if supervised && os.Getpid() == 1 {
		_ = server.Supervise() // before the next line: a supervisor needs no calm monitor
	}
	if tuneScheduler {
		calmMonitor()
	}
	if supervised {
		_ = server.Supervise() // without one a failover takes longer, and that is all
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
	cmd.RunE = con.run(func(_ context.Context, args []string) error {
		return localError{supervise.Exec(args)}
	})
	return cmd
}
