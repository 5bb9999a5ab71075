package extras

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/lab/cliext"
	"github.com/baton-cluster/baton/internal/lab/demo"
)

func newDrillCmd(con cliext.Console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "drill",
		Short:   "Rehearse a failover",
		Long:    "Makes something fail on a live cluster, and reports how the cluster recovered.",
		Example: "  baton drill kill leader --yes",
		RunE:    con.RequireSubcommand,
	}
	cmd.AddCommand(newDrillKillCmd(con))
	return cmd
}

func newDrillKillCmd(con cliext.Console) *cobra.Command {
	var d demo.DrillOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "kill NODE|leader",
		Short: "Kill a node, and report when its sessions were served again",
		Long: "Opens sessions of its own on the node, calls them all along, and makes the node end at once, without a\n" +
			"drain. Refused unless the cluster is healthy and can lose a voter. The node is not started again by this\ncommand. Exit 5 if a call was lost or counted twice, or a session has two owners.",
		Example: "  baton drill kill n2 --yes\n  baton drill kill leader --yes --json",
		Args:    cobra.ExactArgs(1),
	}
	findCluster := con.AddClientFlags(cmd)
	f := cmd.Flags()
	f.BoolVar(&yes, "yes", false, "confirm that the node is to be killed")
	f.IntVar(&d.Sessions, "sessions", 100, "how many sessions to open and call")
	f.BoolVar(&d.Standby, "standby", true, "the drill's clients keep a connection to their session's successor")
	cmd.RunE = con.Run(func(ctx context.Context, args []string) error {
		if d.Sessions < 1 || d.Sessions > 10_000 {
			return con.UsageError(errors.New("--sessions must be 1 to 10000"), "baton drill kill")
		}
		if !yes {
			return con.UsageError(fmt.Errorf("this kills %s on a live cluster: confirm with --yes", args[0]), "baton drill kill")
		}
		cluster, err := findCluster()
		if err != nil {
			return err
		}
		con.NameCluster(ctx, cluster)
		d.Cluster, d.Node, d.Logf = demo.Target(cluster), args[0], con.Logf
		return runDrill(ctx, con, d)
	})
	return cmd
}

// runDrill runs the drill and prints its result.
func runDrill(ctx context.Context, con cliext.Console, o demo.DrillOptions) error {
	out, err := demo.Drill(ctx, o)
	if err != nil {
		return markIfLocal(con, err)
	}
	con.Print(out, func(w io.Writer) { printDrill(con, w, out) })
	switch {
	case out.Lost+out.Duplicated > 0 || !out.Verify.OK:
		return con.Violation("the drill found a violation: " + out.Why)
	case out.Unserved > 0 || out.Refused > 0 || out.Unread:
		return con.PrintedError(errors.New("sessions were not served again in time"))
	}
	return nil
}

func printDrill(con cliext.Console, w io.Writer, out demo.DrillResult) {
	role := ""
	if out.Leader {
		role = ", the leader,"
	}
	fmt.Fprintf(w, "%s%s was killed; %d sessions with clients moved\n", out.Node, role, out.Moved)
	fmt.Fprintf(
		w,
		"%d sessions of this drill were served again after %s p50, %s p99, %s at most; %d were not\n",
		out.Sessions,
		con.FormatMicros(out.ServedUS.P50),
		con.FormatMicros(out.ServedUS.P99),
		con.FormatMicros(out.ServedUS.Max),
		out.Unserved,
	)
	fmt.Fprintln(w, out.Timeline)
	fmt.Fprintf(w, "%d lost, %d counted twice, %d refused; verify ok: %v\n", out.Lost, out.Duplicated, out.Refused, out.Verify.OK)
	fmt.Fprintf(w, "start %s again: it comes back without sessions; `baton rebalance` gives it some\n", out.Node)
}
