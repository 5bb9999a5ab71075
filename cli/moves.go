package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

func newMovesCmd(con *console) *cobra.Command {
	var (
		r     clusterFlags
		watch bool
		limit int
	)
	cmd := &cobra.Command{
		Use:   "moves",
		Short: "List drains, rebalances and migrations; pause, resume, pace or cancel one",
		Long: "Lists the jobs, which are drains and rebalances, and then the migrations of sessions, each newest first.\n" +
			"With --json, a job's number is in the field \"job\", and a migration's in \"migration\".",
		Example: "  baton moves\n  baton moves --watch --json\n  baton moves pace 1234567 --rate 50",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().BoolVar(&watch, "watch", false, "print the new and changed rows each second, until Ctrl-C")
	cmd.Flags().IntVar(&limit, "limit", 20, "at most this many jobs, and this many migrations")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if limit < 1 {
			return usageError{errors.New("--limit must be at least 1"), "baton moves"}
		}
		var previous []moveRow
		show := func() error {
			return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
				rows, hasMore, err := fetchMoves(ctx, a, limit)
				if err != nil {
					return err
				}
				if changed := changedMoves(previous, rows); len(changed) > 0 || !watch {
					printMoves(con, changed...)
				}
				if hasMore && !watch {
					con.logf("there are more than %d: raise --limit to see them", limit)
				}
				previous = rows
				return nil
			})
		}
		if !watch {
			return show()
		}
		return con.runPeriodically(ctx, watchEvery, show)
	})
	cmd.AddCommand(
		newMoveActionCmd(con, "pause", "Start no more moves until the job is resumed"),
		newMoveActionCmd(con, "resume", "Resume a paused job"),
		newMoveActionCmd(con, "cancel", "End a job, or abort a migration that has not pivoted"),
		newMoveActionCmd(con, "pace", "Replace the pace of a job"),
	)
	return withCellFlag(cmd)
}

// moveRow is a job or a migration in the list of moves.
type moveRow struct {
	info    any // for --json
	columns []string
}

// MarshalJSON implements json.Marshaler.
func (r moveRow) MarshalJSON() ([]byte, error) { return json.Marshal(r.info) }

// fetchMoves returns the newest jobs and migrations, at most limit of each.
func fetchMoves(ctx context.Context, a *admin.Client, limit int) (rows []moveRow, hasMore bool, err error) {
	jobs, err := a.Jobs(ctx, limit+1)
	if err != nil {
		return nil, false, err
	}
	migrations, err := a.Migrations(ctx, limit+1)
	if err != nil {
		return nil, false, err
	}
	for _, j := range jobs[:min(len(jobs), limit)] {
		rows = append(rows, jobRow(j))
	}
	for _, m := range migrations[:min(len(migrations), limit)] {
		rows = append(rows, migrationRow(m))
	}
	return rows, len(rows) < len(jobs)+len(migrations), nil
}

// changedMoves returns the rows that differ from all previous rows.
func changedMoves(previous, rows []moveRow) []moveRow {
	return slices.DeleteFunc(slices.Clone(rows), func(row moveRow) bool {
		return slices.ContainsFunc(previous, func(p moveRow) bool { return slices.Equal(p.columns, row.columns) })
	})
}

func printMoves(con *console, rows ...moveRow) {
	printList(con, rows, printTableByCell, "NUMBER KIND FROM STATE PAUSE BY DETAILS WHY", func(r moveRow) []string { return r.columns })
}

func jobRow(j admin.JobInfo) moveRow {
	details := fmt.Sprintf("%d moved in %s, %d failed, %d left, %d active, priority %d",
		j.Moved, formatMicros(j.TookUS), j.Failed, j.Remaining, j.Active, j.Priority)
	why := cmp.Or(j.Reason, j.Waiting, j.Trouble)
	return moveRow{j, []string{j.Cell, formatInt(j.Job), j.Kind, j.Node, j.State, "p99 " + formatMicros(j.PauseUS.P99), j.By, details, why}}
}

func migrationRow(m admin.MigrationInfo) moveRow {
	details := fmt.Sprintf("%s to %s, epoch %d, %s", m.Session, m.To, m.Epoch, m.Reason)
	if m.Sessions > 0 {
		details = fmt.Sprintf("(batch of %d) to %s, %s", m.Sessions, m.To, m.Reason)
	}
	return moveRow{m, []string{m.Cell, formatInt(m.Migration), "migration", m.From, m.State, formatMicros(m.PauseUS), m.By, details, m.Why}}
}

func newMoveActionCmd(con *console, action, short string) *cobra.Command {
	var (
		r clusterFlags
		j jobFlags
	)
	cmd := &cobra.Command{
		Use:     action + " NUMBER",
		Short:   short,
		Example: "  baton moves " + action + " 1234567",
		Args:    cobra.ExactArgs(1),
	}
	r.addFlags(cmd)
	switch action {
	case "cancel":
		cmd.Long = short + ".\nThe sessions that a job has moved stay where they are, and a drained node takes sessions again."
	case "pace":
		j.addPaceFlags(cmd)
	}
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		id, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil {
			return usageError{fmt.Errorf("NUMBER must be a number, as `baton moves` prints it, not %q", args[0]), cmd.CommandPath()}
		}
		if err := j.validate(cmd.CommandPath()); err != nil {
			return err
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			info, err := a.UpdateJob(ctx, admin.JobUpdate{
				PaceOptions: j.paceOptions(), Job: id, Action: action, DeadlineUS: j.deadline.Microseconds(),
			})
			// Jobs and migrations are numbered by their positions in the log, so no number means both.
			if action == "cancel" && baton.CodeOf(err).String() == "unknown_job" {
				return abortMigration(ctx, con, a, id)
			}
			if err == nil {
				printMoves(con, jobRow(info))
			}
			return err
		})
	})
	return withCellFlag(cmd)
}

func abortMigration(ctx context.Context, con *console, a *admin.Client, id uint64) error {
	m, err := a.AbortMigration(ctx, id)
	if err == nil {
		printMigration(con, m)
	}
	return err
}
