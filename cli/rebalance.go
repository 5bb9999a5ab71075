package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newRebalanceCmd(con *console) *cobra.Command {
	var (
		r        clusterFlags
		j        jobFlags
		dryRun   bool
		maxMoves int
	)
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Move sessions so that no node has more than its share",
		Long: "Plans the fewest moves that even the nodes out, and makes them as a job of the cluster. It prints\n" +
			"the plan first; with --dry-run it stops there. Ctrl-C leaves it running.",
		Example: "  baton rebalance --dry-run\n  baton rebalance --max-moves 500 --max-pause 20ms --json",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	f := cmd.Flags()
	j.addFlags(cmd)
	f.BoolVar(&dryRun, "dry-run", false, "only print the plan")
	f.IntVar(&maxMoves, "max-moves", 0, "move at most this many sessions (0: no bound of its own)")
	cmd.MarkFlagsMutuallyExclusive("detach", "dry-run")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if err := j.validate("baton rebalance"); err != nil {
			return err
		}
		if maxMoves < 0 {
			return usageError{errors.New("--max-moves must not be negative"), "baton rebalance"}
		}
		return runRebalance(ctx, con, &r, j, admin.RebalanceOptions{
			PaceOptions: j.paceOptions(),
			DryRun:      dryRun,
			MaxMoves:    maxMoves,
			Deadline:    j.deadline,
			Priority:    j.priority,
			Placement:   j.placement,
		})
	})
	return withCellFlag(cmd)
}

// rebalanceJSON is a rebalance's plan and, once the job has ended, its report.
type rebalanceJSON struct {
	admin.RebalancePlan
	*admin.DrainReport `json:",omitempty"`
	Job                uint64 `json:"job"`
}

func runRebalance(ctx context.Context, con *console, r *clusterFlags, j jobFlags, opt admin.RebalanceOptions) error {
	a, err := r.dialAdmin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	start, stop := context.WithTimeout(ctx, r.timeout)
	plan, err := a.Rebalance(start, opt)
	stop()
	if err != nil {
		return err
	}
	plan.Moves = nonNil(plan.Moves)
	if plan.Job == 0 || j.detach {
		report := rebalanceJSON{RebalancePlan: plan, Job: plan.Job}
		if plan.Job == 0 && !plan.DryRun {
			report.DrainReport = &admin.DrainReport{State: "done"}
		}
		con.print(report, func(w io.Writer) { printPlan(w, plan) })
		return nil
	}
	if !con.global.json {
		printPlan(con.Stdout, plan)
	}
	job := formatInt(plan.Job)
	if plan.Cell != "" {
		job += " --cell " + plan.Cell
	}
	return followJob(
		ctx,
		con,
		a,
		plan.Job,
		fmt.Sprintf("the rebalance continues; `baton moves cancel %s` stops it", job),
		func(d admin.DrainReport) {
			if con.global.json {
				con.printJSON(rebalanceJSON{plan, &d, plan.Job})
				return
			}
			printDrain(con, d)
		},
	)
}

// movesShown is how many of a plan's moves the table lists.
const movesShown = 20

func printPlan(w io.Writer, plan admin.RebalancePlan) {
	switch {
	case plan.Planned == 0:
		fmt.Fprintln(w, "nothing to move: no node has more than its share")
		return
	case plan.DryRun:
		fmt.Fprintf(w, "%d sessions would move; %d more would remain to be moved\n", plan.Planned, plan.Left)
	default:
		fmt.Fprintf(w, "job %d moves %d sessions; %d more remain to be moved\n", plan.Job, plan.Planned, plan.Left)
	}
	var rows [][]string
	for _, name := range slices.Sorted(maps.Keys(plan.Before)) {
		rows = append(rows, []string{name, formatInt(plan.Before[name]), formatInt(plan.After[name])})
	}
	printTable(w, "NODE BEFORE AFTER", rows)
	if !plan.DryRun {
		return
	}
	rows = nil
	for _, m := range plan.Moves[:min(len(plan.Moves), movesShown)] {
		rows = append(rows, []string{m.Session, m.From, m.To})
	}
	printTable(w, "SESSION FROM TO", rows)
	if n := len(plan.Moves) - movesShown; n > 0 {
		fmt.Fprintf(w, "and %d more; --json lists all\n", n)
	}
}
