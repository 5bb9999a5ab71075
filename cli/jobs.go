package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newJobsCmd(con *console) *cobra.Command {
	var (
		r     clusterFlags
		watch bool
		limit int
	)
	cmd := &cobra.Command{
		Use:     "jobs",
		Aliases: []string{"job"},
		Short:   "List drains and rebalances, newest first; pause, resume, pace or cancel a job",
		Example: "  baton jobs\n  baton jobs --limit 1 --json\n  baton jobs pace 1234567 --rate 50",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().BoolVar(&watch, "watch", false, "print the list again each second, until Ctrl-C")
	cmd.Flags().IntVar(&limit, "limit", 20, "at most this many")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if limit < 1 {
			return usageError{errors.New("--limit must be at least 1"), "baton jobs"}
		}
		show := func() error {
			return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
				list, err := a.Jobs(ctx, limit+1)
				if err == nil {
					printJobs(con, truncateList(con, list, limit))
				}
				return err
			})
		}
		if !watch {
			return show()
		}
		return con.runPeriodically(ctx, watchEvery, show)
	})
	cmd.AddCommand(
		newJobActionCmd(con, "pause", "Start no more moves until the job is resumed"),
		newJobActionCmd(con, "resume", "Resume a paused job"),
		newJobActionCmd(con, "cancel", "End a job; moved sessions stay where they are, and a drained node takes sessions again"),
		newJobActionCmd(con, "pace", "Replace the pace of a job"),
	)
	return withCellFlag(cmd)
}

func printJobs(con *console, list []admin.JobInfo) {
	printList(
		con,
		list,
		printTableByCell,
		"JOB KIND NODE STATE PRIORITY MOVED FAILED LEFT ACTIVE P99 TOOK BY WHY",
		func(j admin.JobInfo) []string {
			why := j.Reason
			for _, alt := range []string{j.Waiting, j.Trouble} {
				if why == "" {
					why = alt
				}
			}
			return []string{
				j.Cell,
				formatInt(j.Job),
				j.Kind,
				j.Node,
				j.State,
				formatInt(j.Priority),
				formatInt(j.Moved),
				formatInt(j.Failed),
				formatInt(j.Remaining),
				formatInt(j.Active),
				formatMicros(j.PauseUS.P99),
				formatMicros(j.TookUS),
				j.By,
				why,
			}
		},
	)
}

func newJobActionCmd(con *console, action, short string) *cobra.Command {
	var (
		r clusterFlags
		j jobFlags
	)
	cmd := &cobra.Command{
		Use:     action + " JOB",
		Short:   short,
		Example: "  baton jobs " + action + " 1234567",
		Args:    cobra.ExactArgs(1),
	}
	r.addFlags(cmd)
	if action == "pace" {
		j.addPaceFlags(cmd)
	}
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		id, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil {
			return usageError{fmt.Errorf("JOB must be a number, as `baton jobs` prints it, not %q", args[0]), cmd.CommandPath()}
		}
		if err := j.validate(cmd.CommandPath()); err != nil {
			return err
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			info, err := a.UpdateJob(ctx, admin.JobUpdate{
				PaceOptions: j.paceOptions(), Job: id, Action: action, DeadlineUS: j.deadline.Microseconds(),
			})
			if err == nil {
				printJobs(con, []admin.JobInfo{info})
			}
			return err
		})
	})
	return withCellFlag(cmd)
}
