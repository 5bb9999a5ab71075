package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/backup/s3"
	"github.com/baton-cluster/baton/server/recovery"
)

// snapshotTimeout is how long "snapshot save" waits for the next byte by default. It is long because a node collects
// the files of all cells before it sends any.
const snapshotTimeout = 10 * time.Minute

// enrolTimeout bounds the request for a certificate in "snapshot restore".
const enrolTimeout = 30 * time.Second

func newSnapshotCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Back up the whole cluster's state, and make a new cluster of a backup",
		Example: "  baton snapshot save sessions.snap\n  baton snapshot verify sessions.snap\n" +
			"  baton snapshot restore sessions.snap --name n1 --data ./n1 --mgmt-addr 127.0.0.1:7401",
		Args: cobra.ArbitraryArgs,
		RunE: requireSubcommand,
	}
	cmd.AddCommand(withCellFlag(newSnapshotSaveCmd(con)), newSnapshotListCmd(con), newSnapshotDeleteCmd(con), newSnapshotVerifyCmd(con),
		newSnapshotBaseCmd(con), newSnapshotResumeCmd(con), newSnapshotRestoreCmd(con), newSnapshotKeygenCmd(con))
	return cmd
}

func printBackupText(w io.Writer, info recovery.SnapshotInfo) {
	printSnapshotText(w, info)
	if n := len(info.OtherCells); n > 0 {
		fmt.Fprintf(w, "\nthe backup is complete: %d cells, and each slot is in exactly one\n", n+1)
	}
}

func printSnapshotText(w io.Writer, i recovery.SnapshotInfo) {
	if i.Cell != "" {
		fmt.Fprintf(w, "cell         %s\nslots        %s\n", i.Cell, cmp.Or(strings.Join(i.Slots, ", "), "none"))
	}
	fmt.Fprintf(
		w,
		"cluster      %s\nindex        %d\nepoch        %d\nsessions     %d, %d attached, %d migrating\nRedis keys   %d\nstate        %s of %s\nworkers      %s\nhash         %s\n",
		i.ClusterID,
		i.Index,
		i.Epoch,
		i.Sessions,
		i.Attached,
		i.Migrations,
		i.Keys,
		formatSize(i.DiskBudget.Used),
		formatSize(i.DiskBudget.Limit),
		strings.Join(i.Workers, ", "),
		i.StateHash,
	)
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
	r.setDefaultTimeout(snapshotTimeout)
	cmd.Flags().Lookup("timeout").Usage = "give up if no data arrives for this time"
	encryptTo := cmd.Flags().
		StringSlice("encrypt-to", nil, "encrypt the backup to these public keys age1…[,…]; not if the cluster's policy has keys, to which the nodes encrypt it")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if strings.HasPrefix(args[0], s3.Scheme) {
			return usageError{
				errors.New("this command cannot write to a bucket: use `baton settings set`, or write to - and pipe it"),
				"baton snapshot save",
			}
		}
		keys, err := backup.ParsePublicKeys(*encryptTo...)
		if err != nil || len(keys) == 0 && cmd.Flags().Changed("encrypt-to") { // an unset variable in a script must not turn encryption off
			return usageError{fmt.Errorf("--encrypt-to: %w", cmp.Or(err, errors.New("no key is given"))), "baton snapshot save"}
		}
		a, err := r.dialAdmin(ctx)
		if err != nil {
			return err
		}
		defer a.Close()
		return saveSnapshot(ctx, con, download{a, keys, findLocalData(con), r.timeout}, args[0])
	})
	return cmd
}

// addNewClusterFlags adds the flags that "snapshot restore" and "recover" share; both create a new
// cluster.
func addNewClusterFlags(cmd *cobra.Command, c *recovery.NewCluster) {
	f := cmd.Flags()
	f.StringVar(&c.Data, "data", "", "data directory of the new cluster's first node; no node may run on it")
	f.StringVar(&c.PKI, "pki", defaultPKI, "directory with the cluster's certificates")
	f.Uint64Var(
		&c.EpochFloor,
		"epoch-floor",
		0,
		"the highest epoch that anything outside has seen, if this machine's clock may be behind: without it the new cluster's epochs begin above the time in microseconds",
	)
	f.Func(
		"logins",
		"`keep` or end the logins of web servers; to keep them revives those that have ended since",
		func(choice string) error {
			c.Logins = choice
			if choice != recovery.KeepLogins && choice != recovery.EndLogins {
				return errors.New("it must be keep or end")
			}
			return nil
		},
	)
	f.BoolVar(&c.TrustClock, "trust-clock", false, "this machine's clock is right, although the former state gives a reason to doubt it")
	_ = cmd.MarkFlagRequired("data")
}

// printClockNote asks the operator to check the clock that a new cluster will follow. date is that of its state, and
// remedy says what to do about a wrong clock.
func printClockNote(w io.Writer, date time.Time, remedy string) {
	if date.IsZero() {
		return
	}
	fmt.Fprintf(
		w,
		"\nThe state is of %s, and this machine's clock shows %s.\n"+
			"Sessions and tokens will end by this clock. If it is wrong, %s.\n",
		archive.FormatTime(date),
		archive.FormatTime(time.Now()),
		remedy,
	)
}

// snapshotRestore holds the flags of "snapshot restore".
type snapshotRestore struct {
	cluster recovery.NewCluster
	source  sourceFlags
	join    []string
	without []string
	access  string
}

func newSnapshotRestoreCmd(con *console) *cobra.Command {
	var r snapshotRestore
	c := &r.cluster
	cmd := &cobra.Command{
		Use:   "restore SOURCE",
		Short: "Make a new cluster of a backup",
		Long: "Prepares the data directory of a new cluster's first node, and prints the next commands. To restore\n" +
			"sessions into a running cluster, use `baton session restore`. The new cluster has an identity\n" +
			"and keys of its own: the former one, should it live, is a separate cluster, and clients of the two must\n" +
			"not be mixed. What was acknowledged after the backup is lost. Sessions are detached and get owners\n" +
			"six seconds after the start, when nothing of the former cluster can serve them any more.\n" +
			"If the restore fails or is interrupted, run it again.\n\n" + snapshotSourceHelp,
		Example: "  baton snapshot restore sessions.snap --name n1 --data ./n1 --mgmt-addr 127.0.0.1:7401\n" +
			"  baton snapshot restore s3://backups/shop --at 2026-03-01T14:05:00Z --name n1 --data ./n1 --mgmt-addr 127.0.0.1:7401\n" +
			"  baton snapshot restore s3://backups/shop --init --name n1 --data /var/lib/baton --mgmt-addr 10.0.0.1:7401",
		Args: cobra.ExactArgs(1),
	}
	addNewClusterFlags(cmd, c)
	f := cmd.Flags()
	r.source.addFlags(f)
	r.source.addMomentFlags(f)
	f.BoolVar(
		&c.IsCopy,
		"no-backups",
		false,
		"make a copy that runs beside its original: it writes no backups, has no API tokens, and holds its alarms and tasks",
	)
	f.BoolVar(
		&c.CountTime,
		"count-time",
		false,
		"let the time since the restored moment count for the TTLs of sessions and the waits of tasks\n(default: each has the time that it had left)",
	)
	f.StringSliceVar(
		&r.join,
		"join",
		nil,
		"with --cluster-id: management addresses HOST:PORT[,…] of that cluster; with BATON_JOIN_TOKEN, the node\ngets its certificate there",
	)
	f.StringArrayVar(&r.without, "without-revocation", nil,
		"do not repeat this later revocation: token:NAME, user:NAME, session:ID or by:OPERATOR; may be repeated")
	f.Func(
		"access",
		"the `latest` or the restored operators, lock-outs and access rules, if they have changed after --at",
		func(choice string) error {
			r.access = choice
			if choice != recovery.LatestAccess && choice != recovery.RestoredAccess {
				return errors.New("it must be latest or restored")
			}
			return nil
		},
	)
	f.BoolVar(&c.InitPKI, "init", false, "create a new CA, by default in --data, as start --init does; then start the node with --init")
	f.StringVar(&c.Name, "name", "", "the first node's name; PKI holds NAME.crt and NAME.key")
	f.StringVar(&c.MgmtAddr, "mgmt-addr", "", "HOST:PORT at which other nodes will reach its management port")
	f.Var(
		(*sizeFlag)(&c.RedisBudget),
		"redis-budget",
		"total size of the new cluster's Redis keys, for example 8GiB (0: as in the backup)",
	)
	f.Var(
		(*sizeFlag)(&c.DiskBudget),
		"disk-budget",
		"total size of all its sessions, items and Redis keys, for example 100GiB (0: as in the backup)",
	)
	f.StringVar(&c.Cell, "cell", "", "the cell to restore, if the cluster has several (default: that of the file, or first)")
	f.StringVar(
		&c.ClusterID,
		"cluster-id",
		"",
		"restore a cell into this cluster: the backup's own, in which it replaces the cell, or the new cluster of the first cell",
	)
	f.BoolVar(&c.Empty, "empty", false, "restore --cell without its sessions, from the backup of another cell")
	for _, name := range []string{"name", "mgmt-addr"} {
		_ = cmd.MarkFlagRequired(name)
	}
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if err := r.obtainCertificate(ctx, con, f.Changed("pki")); err != nil {
			return err
		}
		out, err := r.restore(ctx, con, args[0])
		if err != nil {
			return toOfflineError(err)
		}
		out.CountsTime = c.CountTime
		out.Warning = checkDiskBudget(out.SnapshotInfo, c.Data)
		con.print(out, func(w io.Writer) { printRestored(w, out) })
		if out.Warning != "" && !con.global.json {
			fmt.Fprintln(con.Stderr, "warning:", out.Warning)
		}
		if out.PredatesLockOut && !con.global.json {
			fmt.Fprintln(
				con.Stderr,
				"warning: the backup predates a lock-out, so the settings for access and backups may have been reset: "+
					"check `baton settings` before you let clients connect",
			)
		}
		return nil
	})
	return cmd
}

func (c *snapshotRestore) restore(ctx context.Context, con *console, source string) (out restoredJSON, err error) {
	a, err := c.source.openArchive(ctx, source)
	if err != nil {
		return out, err
	}
	if a == nil {
		err = c.source.open(ctx, con, source, func(b openedBackup) (err error) {
			c.cluster.BackupKeys = b.keys
			out.SnapshotInfo, err = recovery.Restore(ctx, c.cluster, b)
			out.Next = c.nextSteps(out.SnapshotInfo, func(string) []string { return []string{sourceOfCell(source)} })
			return err
		})
		return out, err
	}
	c.cluster.BackupKeys = a.reader.Keys
	out.Restored, err = recovery.RestoreAt(ctx, c.cluster, recovery.Moment{
		Target:      a.reader.Target,
		Time:        c.source.at.Time,
		Index:       c.source.at.Index,
		FromCluster: c.source.fromCluster,
		FromChains:  c.source.fromChains,
		Without:     c.without,
		Access:      c.access,
		OnProgress:  newProgress(con).report,
	})
	out.Next = c.nextSteps(out.SnapshotInfo, func(string) []string {
		return []string{a.reader.Target.String(), "--from-cluster", out.FromCluster, "--at", archive.FormatTime(out.At)}
	})
	return out, explainInterrupt(ctx, err)
}

// obtainCertificate chooses the directory of the certificates. With a join token, it gets them from the cluster that
// the cell is restored into.
func (c *snapshotRestore) obtainCertificate(ctx context.Context, con *console, hasPKIFlag bool) error {
	n := &c.cluster
	node := startFlags{name: n.Name, data: n.Data, mgmtAddr: n.MgmtAddr, join: c.join}
	token, _ := con.Env("BATON_JOIN_TOKEN")
	enrols := token != "" && n.ClusterID != "" && !n.InitPKI
	if exported, _ := con.Env("BATON_PKI"); n.InitPKI && exported == n.PKI && n.PKI != node.ownPKI() {
		if _, err := os.Stat(filepath.Join(n.PKI, "ca.crt")); err == nil {
			return usageError{
				fmt.Errorf("--init makes new certificates, but BATON_PKI names %s, which has those of a cluster: unset BATON_PKI", n.PKI),
				"baton snapshot restore",
			}
		}
	}
	if (n.InitPKI || enrols) && !hasPKIFlag {
		n.PKI = node.ownPKI()
	}
	node.pki = n.PKI
	if !enrols {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, enrolTimeout)
	defer cancel()
	if err := enrolNode(ctx, con, node, con.newLog(slog.LevelWarn)); err != nil {
		return fmt.Errorf("%w; check that the first cell runs at --join; a cell that replaces a lost one needs a new --name", err)
	}
	return nil
}
