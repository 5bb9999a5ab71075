package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/archive"
)

// snapshotVerify is the command "snapshot verify".
type snapshotVerify struct {
	con     *console
	cluster clusterFlags
	source  sourceFlags
	live    bool
}

func newSnapshotVerifyCmd(con *console) *cobra.Command {
	c := snapshotVerify{con: con}
	cmd := &cobra.Command{
		Use:   "verify DIR|s3://BUCKET/PREFIX",
		Short: "Replay a continuous backup, and compare its hashes with those that the cluster had",
		Long: "Reads every file of the newest cluster's backup, and replays it in TMPDIR. The exit code is 5 if a file is\n" +
			"missing, damaged or foreign, or a hash differs. The backup alone cannot show that its end is missing: add --live.",
		Example: "  baton snapshot verify s3://backups/shop --backup-key-file backup.key --live",
		Args:    cobra.ExactArgs(1),
		RunE:    con.wrapRun(c.run),
	}
	c.cluster.addFlags(cmd)
	c.source.addFlags(cmd.Flags())
	c.source.addFromClusterFlag(cmd.Flags())
	cmd.Flags().
		BoolVar(&c.live, "live", false, "also check that the backup has all that the running cluster has shipped, and that shipping works")
	return cmd
}

func (c *snapshotVerify) run(ctx context.Context, args []string) error {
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
		return localError{
			errors.New(
				args[0] + " is not the location of a continuous backup with a base; to verify a single file, use `baton snapshot inspect`",
			),
		}
	}
	cluster, err := archive.Choose(a.clusters, archive.Choice{Required: c.source.fromCluster}, c.source.at.Time)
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
	err = a.reader.Verify(ctx, cluster, func(v archive.Verified) { c.con.print(v, func(w io.Writer) { printVerified(w, v) }) })
	if plan, planErr := cluster.PlanAll(archive.Moment{}); err == nil && planErr == nil {
		err = plan.CheckWhole()
	}
	switch {
	case err != nil && ctx.Err() == nil && baton.CodeOf(err).String() == "snapshot_bad":
		return violation{err.Error()}
	case err != nil:
		return explainInterrupt(ctx, err)
	case c.live:
		return checkEnds(cluster, status)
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
		return violation{"the running cluster has no continuous backup: see `baton snapshot policy`"}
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
