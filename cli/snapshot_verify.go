package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/server/recovery"
)

// snapshotVerify is the command "snapshot verify".
type snapshotVerify struct {
	con     *console
	cluster clusterFlags
	source  sourceFlags
	live    bool
	restore bool
	since   momentFlag
}

func newSnapshotVerifyCmd(con *console) *cobra.Command {
	c := snapshotVerify{con: con}
	cmd := &cobra.Command{
		Use:   "verify SOURCE",
		Short: "Check that a backup can be restored",
		Long: "Reads every file of a continuous backup, replays it in TMPDIR, and compares it with the cluster's\n" +
			"manifest. It lists all that cannot be restored. The exit code is 5 if a file is missing, damaged or foreign,\n" +
			"or a hash differs. The backup alone cannot show that its newest segments are missing: add --live.\n" +
			"A single file is checked and summarized. The exit code is 4 if that file is damaged.\n\n" +
			"With --restore, the check is a trial restore: it restores all cells into TMPDIR, starts a node for each, and reads\n" +
			"every session. The copy has certificates of its own, admits no client and no app, runs no alarm and no task, and\n" +
			"uploads nothing. It is deleted at the end, also after Ctrl-C. The exit code is 5 if the copy does not start, or a\n" +
			"session cannot be read.\n\n" + snapshotSourceHelp,
		Example: "  baton snapshot verify s3://backups/shop --backup-key-file backup.key --live\n" +
			"  baton snapshot verify sessions.snap\n" +
			"  baton snapshot verify --restore s3://backups/shop --at 2026-03-01T14:05:00Z",
		Args: cobra.ExactArgs(1),
		RunE: con.wrapRun(c.run),
	}
	c.cluster.addFlags(cmd)
	c.source.addFlags(cmd.Flags())
	c.source.addMomentFlags(cmd.Flags())
	cmd.Flags().
		BoolVar(&c.live, "live", false, "also check that the backup has all that the running cluster has shipped, and that shipping works")
	cmd.Flags().Var(&c.since, "since", "accept the faults that concern only the moments up to this time, such as a hole that you know of")
	cmd.Flags().BoolVar(&c.restore, "restore", false, "restore a temporary copy of the cluster, and read all its sessions")
	cmd.MarkFlagsMutuallyExclusive("restore", "live")
	cmd.MarkFlagsMutuallyExclusive("restore", "since")
	return cmd
}

func (c *snapshotVerify) run(ctx context.Context, args []string) error {
	switch {
	case c.restore:
		return c.verifyByRestore(ctx, args[0])
	case c.source.at.isSet():
		return usageError{errors.New("--at needs --restore: without it, all moments are verified"), "baton snapshot verify"}
	case c.since.Index != 0:
		return usageError{errors.New("--since takes a time, such as 2026-03-01T14:05:00Z"), "baton snapshot verify"}
	}
	var status admin.Status
	if c.live { // before the listing, which must then have each file that the status knows
		if err := c.cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
			status, err = a.Status(ctx)
			return err
		}); err != nil {
			return err
		}
		c.source.fromCluster = status.ClusterID
	}
	a, err := c.source.openArchive(ctx, args[0])
	if err != nil {
		return err
	}
	if a == nil {
		return c.verifyFile(ctx, args[0])
	}
	return c.verifyArchive(ctx, a, status)
}

// verifyFile checks a backup that is a single file, and prints its summary.
func (c *snapshotVerify) verifyFile(ctx context.Context, source string) error {
	if c.live || c.since.isSet() {
		return localError{errors.New(source + " is not the location of a continuous backup with a base, which --live and --since need")}
	}
	return c.source.open(ctx, c.con, source, func(b openedBackup) error {
		info, err := recovery.InspectSnapshot(b, b.keys...)
		if err != nil {
			return err
		}
		info.Bytes = cmp.Or(info.Bytes, b.bytes)
		c.con.print(info, func(w io.Writer) { printBackupText(w, info) })
		return nil
	})
}

// verifyArchive replays a continuous backup. status is that of the running cluster, if --live is set.
func (c *snapshotVerify) verifyArchive(ctx context.Context, a *openedArchive, status admin.Status) error {
	cluster, err := c.source.choose(a, status, "")
	if err != nil {
		return err
	}
	var total int64
	for _, chain := range cluster.Chains {
		for _, v := range chain.Intervals() {
			total += v.Bytes()
		}
	}
	a.reader.OnRead = newProgress(c.con).counter(total)
	faults, err := a.reader.Verify(ctx, cluster, func(v archive.Verified) { c.con.print(v, func(w io.Writer) { printVerified(w, v) }) })
	if err != nil {
		return explainInterrupt(ctx, err)
	}
	var problems []string
	if c.live {
		if err := checkEnds(cluster, status); err != nil {
			problems = append(problems, err.Error())
		}
	}
	for _, f := range faults {
		problem := f.Problem
		if f.Cell != "" {
			problem = fmt.Sprintf("cell %s: %s", f.Cell, problem)
		}
		if f.Until.IsZero() || f.Until.After(c.since.Time) {
			problems = append(problems, problem)
		} else {
			c.con.logf("accepted: %s", problem)
		}
	}
	if len(problems) > 0 {
		return violation{"the backup is not whole:\n  " + strings.Join(problems, "\n  ") +
			"\nPut the files back. If the newest moments are concerned, and the cluster runs, write a new base with `baton snapshot base`"}
	}
	return nil
}

func printVerified(w io.Writer, v archive.Verified) {
	if v.FollowsGap {
		fmt.Fprintf(w, "cell %s: a gap, which the cluster has reported\n", v.Cell)
	}
	fmt.Fprintf(w, "cell %s: verified from %s to %s, index %d to %d, with %d bases and %d segments\n",
		v.Cell, archive.FormatTime(v.From), archive.FormatTime(v.Time), v.FromIndex, v.Index, v.Bases, v.Segments)
}

// checkShipping returns a violation unless the status shows a continuous backup that works.
func checkShipping(status admin.Status) error {
	switch b := status.Backup; {
	case b.Paused != nil:
		return violation{b.Paused.String()}
	case !b.Continuous:
		return violation{"the running cluster has no continuous backup: see `baton settings`"}
	case !status.HasAllChains():
		return violation{"the leader of a cell has not reported on its backup: see `baton status`"}
	case b.Error != "":
		return violation{"the running cluster cannot write its backup: " + b.Error}
	case b.AwaitsBase:
		return violation{"the newest writes cannot be restored until the cluster has written a base: see `baton status`"}
	}
	return nil
}

// checkEnds compares an archive with the status that its cluster had before the listing.
func checkEnds(cluster *archive.Cluster, status admin.Status) error {
	if err := checkShipping(status); err != nil {
		return err
	}
	for _, live := range status.Backup.Chains {
		if !hasEnd(cluster, live) {
			return violation{
				fmt.Sprintf(
					"the end of the backup is missing: cell %s has shipped its log up to index %d, of %s",
					live.Cell,
					live.Index,
					archive.FormatTime(live.Time),
				),
			}
		}
	}
	return nil
}

// hasEnd reports whether an archive has the last entry that a running cell has shipped.
func hasEnd(cluster *archive.Cluster, live admin.ChainStatus) bool {
	return slices.ContainsFunc(cluster.Chains, func(c *archive.Chain) bool {
		intervals := c.Intervals()
		return c.ID.String() == live.Name && len(intervals) > 0 && intervals[len(intervals)-1].End().Last >= live.Index
	})
}
