package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/archive"
)

func newSnapshotDeleteCmd(con *console) *cobra.Command {
	var cluster clusterFlags
	var req admin.DeleteBackupRequest
	var isConfirmed bool
	cmd := &cobra.Command{
		Use:   "delete CHAIN|CLUSTER-ID",
		Short: "Delete a former backup from the cluster's target",
		Long: "A restore or a recovery begins a new chain, and the former one keeps all data that is erased afterwards.\n" +
			"`baton status` names such chains. Without --yes, this command only says what would be lost.",
		Example: "  baton snapshot delete 6f1c0b6e5d3a49c8a1f2b3c4d5e6f708 --yes",
		Args:    cobra.ExactArgs(1),
	}
	cluster.addFlags(cmd)
	cluster.setDefaultTimeout(time.Hour) // a week has some 60,000 files
	cmd.Flags().BoolVar(&isConfirmed, "yes", false, "delete it, instead of describing it")
	cmd.Flags().BoolVar(&req.Force, "force", false, "also if it has grown since this cluster's backup began")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		req.Name = args[0]
		return cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			return deleteFormerBackups(ctx, con, a, req, isConfirmed)
		})
	})
	return cmd
}

func deleteFormerBackups(ctx context.Context, con *console, a *admin.Client, req admin.DeleteBackupRequest, isConfirmed bool) error {
	chains, err := a.FormerBackups(ctx)
	if err != nil {
		return err
	}
	if chains = slices.DeleteFunc(chains, func(c admin.FormerBackup) bool { return !req.Names(c) }); len(chains) == 0 {
		return usageError{
			fmt.Errorf("the target has no former backup %q: `baton status` names those that it has", req.Name),
			"baton snapshot delete",
		}
	}
	for _, c := range chains {
		con.logf("%s (%s): no moment from %s to %s can be restored afterwards",
			c.Name, formatSize(uint64(c.Bytes)), archive.FormatTime(c.First), archive.FormatTime(c.Last))
	}
	if !isConfirmed {
		return usageError{errors.New("nothing was deleted: add --yes"), "baton snapshot delete"}
	}
	if chains, err = a.DeleteFormerBackups(ctx, req); err != nil {
		return err
	}
	con.print(map[string]any{"deleted": chains}, func(w io.Writer) { fmt.Fprintf(w, "deleted %d\n", len(chains)) })
	return nil
}
