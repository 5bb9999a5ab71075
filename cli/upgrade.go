package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/server/upgradecheck"
)

func newUpgradeCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "upgrade",
		Short:   "Check or finalize an upgrade of all nodes",
		Example: "  baton upgrade check\n  baton upgrade finalize",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newUpgradeCheckCmd(con), bindAdminCall(con, &cobra.Command{
		Use:   "finalize",
		Short: "Turn on the features of the nodes' build; older builds cannot return afterwards",
		Long: "A new build writes the formats of the cluster's feature level, so that the previous build can return.\n" +
			"This command raises the level. It is refused while a node is down or runs an older build,\n" +
			"while the replicas differ, and while `baton upgrade check` lists a setting.",
		Example: "  baton upgrade finalize",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.Upgrade, error) {
		u, err := a.FinalizeUpgrade(ctx)
		if err == nil {
			err = checkFinalLevel(u)
		}
		return u, err
	}, printUpgrade))
	return cmd
}

// checkFinalLevel fails if the nodes have found nothing to finalize because none of them has been upgraded.
func checkFinalLevel(u admin.Upgrade) error {
	if u.From != u.To || u.To >= admin.FeatureLevel {
		return nil
	}
	return api.Errorf(
		api.WrongVersion,
		"the nodes run a build of feature level %d, and this program has %d: restart each node with this build first",
		u.To,
		admin.FeatureLevel,
	)
}

func newUpgradeCheckCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:         "check",
		Annotations: changesNothing,
		Short:       "List what must be put right before a running cluster is upgraded to this build",
		Long: "Run it with the new program, before you restart the first node. It changes nothing.\n" +
			"It lists each setting that would fail after the upgrade, each node that is down and each replica that differs,\n" +
			"with the remedy, and says what it cannot see.\nExit 5 on a problem.",
		Example: "  baton upgrade check\n  baton upgrade check --json",
		Args:    cobra.NoArgs,
	}
	var r clusterFlags
	r.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		var report upgradecheck.Report
		if err := r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
			report, err = upgradecheck.Run(ctx, a, upgradecheck.BuildRules)
			return err
		}); err != nil {
			return err
		}
		con.print(report, func(w io.Writer) { printUpgradeReport(w, report) })
		if len(report.Problems) > 0 {
			return violation{"the cluster is not ready for the upgrade"}
		}
		return nil
	})
	return cmd
}

func printUpgradeReport(w io.Writer, r upgradecheck.Report) {
	fmt.Fprintf(w, "the cluster has feature level %d, and this build %d\n", r.From, r.To)
	if len(r.Problems) == 0 {
		fmt.Fprintln(w, "no problem was found")
	}
	for _, p := range r.Problems {
		fmt.Fprintln(w, "problem:", p)
	}
	for _, text := range r.Unchecked {
		fmt.Fprintln(w, "not checked:", text)
	}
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
