package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/backup/s3"
)

// snapshotTimeout is the default timeout of "snapshot save". It is long because a backup contains
// the cluster's whole state.
const snapshotTimeout = 10 * time.Minute

func newSnapshotCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Back up the whole cluster's state, and make a new cluster of a backup",
		Example: "  baton snapshot save sessions.snap\n  baton snapshot inspect sessions.snap\n" +
			"  baton snapshot restore sessions.snap --name n1 --data ./n1 --mgmt-addr 127.0.0.1:7401",
		Args: cobra.ArbitraryArgs,
		RunE: requireSubcommand,
	}
	cmd.AddCommand(withCellFlag(newSnapshotSaveCmd(con)), newSnapshotListCmd(con), newSnapshotInspectCmd(con), newSnapshotRestoreCmd(con))
	return cmd
}

func printSnapshot(con *console, info server.SnapshotInfo) {
	con.print(info, func(w io.Writer) {
		printSnapshotText(w, info)
		if n := len(info.OtherCells); n > 0 {
			fmt.Fprintf(w, "\nthe backup is complete: %d cells, and each slot is in exactly one\n", n+1)
		}
	})
}

func printSnapshotText(w io.Writer, i server.SnapshotInfo) {
	if i.Cell != "" {
		fmt.Fprintf(w, "cell         %s\nslots        %s\n", i.Cell, cmp.Or(strings.Join(i.Slots, ", "), "none"))
	}
	fmt.Fprintf(w, "cluster      %s\nindex        %d\nepoch        %d\nsessions     %d, %d attached, %d migrating\nRedis keys   %d\nstate        %s of %s\nworkers      %s\nhash         %s\n",
		i.ClusterID, i.Index, i.Epoch, i.Sessions, i.Attached, i.Migrations, i.Keys, formatSize(i.DiskBudget.Used), formatSize(i.DiskBudget.Limit), strings.Join(i.Workers, ", "), i.StateHash)
	if i.Bytes > 0 {
		fmt.Fprintf(w, "file         %s\n", formatSize(uint64(i.Bytes)))
	}
	for _, other := range i.OtherCells {
		fmt.Fprintln(w)
		printSnapshotText(w, other)
	}
}

func newSnapshotSaveCmd(con *console) *cobra.Command {
	var r clusterFlags
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Write a backup of the whole cluster's state",
		Long: "Everything that was acknowledged before is in it. It is written beside FILE, verified, and then\n" +
			"takes its name; a link is followed. If FILE is a pipe, a device, or - for standard output, the backup\n" +
			"is verified in TMPDIR first.",
		Example: "  baton snapshot save sessions.snap\n  baton snapshot save - | gzip > sessions.snap.gz",
		Args:    cobra.ExactArgs(1),
	}
	r.addFlags(cmd)
	if f := cmd.Flags().Lookup("timeout"); f != nil {
		r.timeout, f.DefValue = snapshotTimeout, snapshotTimeout.String()
	}
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if strings.HasPrefix(args[0], s3.Scheme) {
			return usageError{errors.New("this command cannot write to a bucket: start the nodes with --backup-to, or write to - and pipe it"), "baton snapshot save"}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			return saveSnapshot(ctx, con, a, args[0])
		})
	})
	return cmd
}

func newSnapshotInspectCmd(con *console) *cobra.Command {
	var endpoint string
	cmd := &cobra.Command{
		Use:     "inspect SOURCE",
		Short:   "Verify a backup and print a summary",
		Long:    snapshotSourceHelp,
		Example: "  baton snapshot inspect sessions.snap --json\n  baton snapshot inspect s3://backups/shop",
		Args:    cobra.ExactArgs(1),
	}
	addBackupEndpointFlag(cmd.Flags(), &endpoint)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		return openSnapshot(ctx, con, args[0], endpoint, nil, func(r io.Reader, bytes int64) error {
			info, err := server.InspectSnapshot(r)
			if err != nil {
				return err
			}
			info.Bytes = cmp.Or(info.Bytes, bytes)
			printSnapshot(con, info)
			return nil
		})
	})
	return cmd
}

// addNewClusterFlags adds the flags that "snapshot restore" and "recover" share; both create a new
// cluster.
func addNewClusterFlags(cmd *cobra.Command, c *server.NewCluster) {
	f := cmd.Flags()
	f.StringVar(&c.Data, "data", "", "data directory of the new cluster's first node; no node may run on it")
	f.StringVar(&c.PKI, "pki", defaultPKI, "directory with the cluster's certificates")
	f.Uint64Var(&c.EpochFloor, "epoch-floor", 0, "the highest epoch that anything outside has seen, if this machine's clock may be behind: without it the new cluster's epochs begin above the time in microseconds")
	_ = cmd.MarkFlagRequired("data")
}

func newSnapshotRestoreCmd(con *console) *cobra.Command {
	var c server.NewCluster
	var endpoint string
	cmd := &cobra.Command{
		Use:   "restore SOURCE",
		Short: "Make a new cluster of a backup",
		Long: "Prepares the data directory of a new cluster's first node; start it with --join of its own address,\n" +
			"and further nodes with empty directories and --join of its address. The new cluster has an identity\n" +
			"and keys of its own: the former one, should it live, is a stranger to it, and clients of the two must\n" +
			"not be mixed. What was acknowledged after the backup is lost. Sessions are detached and get owners\n" +
			"six seconds after the start, when nothing of the former cluster can serve them any more.\n\n" + snapshotSourceHelp,
		Example: "  baton snapshot restore sessions.snap --name n1 --data ./n1 --mgmt-addr 127.0.0.1:7401\n" +
			"  baton snapshot restore s3://backups/shop --init --name n1 --data /var/lib/baton --mgmt-addr 10.0.0.1:7401",
		Args: cobra.ExactArgs(1),
	}
	addNewClusterFlags(cmd, &c)
	f := cmd.Flags()
	addBackupEndpointFlag(f, &endpoint)
	f.BoolVar(&c.InitPKI, "init", false, "create a new CA, by default in --data, as start --init does; then start the node with --init")
	f.StringVar(&c.Name, "name", "", "the first node's name; PKI holds NAME.crt and NAME.key")
	f.StringVar(&c.MgmtAddr, "mgmt-addr", "", "HOST:PORT at which other nodes will reach its management port")
	f.Var((*sizeFlag)(&c.ByteBudget), "byte-budget", "total size of the new cluster's awake sessions and Redis keys, for example 8GiB (0: as in the backup)")
	f.Var((*sizeFlag)(&c.DiskBudget), "disk-budget", "total size of all its sessions, items and Redis keys, for example 100GiB (0: as in the backup)")
	f.StringVar(&c.Cell, "cell", "", "the cell to restore, if the cluster has several (default: that of the file, or first)")
	f.StringVar(&c.ClusterID, "cluster-id", "", "restore a cell into this cluster: the backup's own, in which it replaces the cell, or the new cluster of the first cell")
	f.BoolVar(&c.Empty, "empty", false, "restore --cell without its sessions, from the backup of another cell")
	for _, name := range []string{"name", "mgmt-addr"} {
		_ = cmd.MarkFlagRequired(name)
	}
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if c.InitPKI && !f.Changed("pki") {
			c.PKI = (&startFlags{data: c.Data}).ownPKI()
		}
		return openSnapshot(ctx, con, args[0], endpoint, &c, func(r io.Reader, _ int64) error {
			info, err := server.Restore(c, r)
			if err == nil {
				printSnapshot(con, info)
				if info.Cell != "" && c.ClusterID == "" {
					con.logf("restore each other cell from the same backup, with --cell NAME --cluster-id %s", info.ClusterID)
				}
				if info.Cell != "" {
					con.logf("start the node with --join of its own address and of nodes of the other cells; it serves once it has reconciled with all of them")
				}
			}
			return toOfflineError(err)
		})
	})
	return cmd
}
