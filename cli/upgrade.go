package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newUpgradeCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "upgrade",
		Short:   "Finalize an upgrade of all nodes",
		Example: "  baton upgrade finalize",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(bindAdminCall(con, &cobra.Command{
		Use:   "finalize",
		Short: "Turn on the features of the nodes' build; older builds cannot return afterwards",
		Long: "A new build writes the formats of the cluster's feature level, so that the previous build can return.\n" +
			"This command raises the level. It is refused while a node is down or runs an older build.",
		Example: "  baton upgrade finalize",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.Upgrade, error) {
		return a.FinalizeUpgrade(ctx)
	}, printUpgrade))
	return cmd
}

func printUpgrade(con *console, u admin.Upgrade) {
	con.print(u, func(w io.Writer) {
		if u.From == u.To {
			fmt.Fprintf(w, "nothing to finalize: the cluster and its nodes have feature level %d\n", u.To)
			return
		}
		fmt.Fprintf(w, "the feature level rose from %d to %d; older builds cannot return\n", u.From, u.To)
	})
}
