package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

// jobFlags are the flags that drain and rebalance share.
type jobFlags struct {
	deadline    time.Duration
	maxPause    time.Duration
	rate        uint32
	concurrency uint32
	priority    uint32
	placement   string
	detach      bool
}

func (j *jobFlags) addPaceFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.DurationVar(&j.maxPause, "max-pause", 0, "keep p99 of the sessions' pauses at or below this, by slowing down (0: no bound)")
	f.Uint32Var(&j.rate, "rate", 0, "begin at most this many moves a second (0: no bound)")
	f.Uint32Var(&j.concurrency, "concurrency", 0, "have at most this many moves under way (0: the cluster's bound)")
	f.DurationVar(&j.deadline, "deadline", 0, "fail after this long; sessions that have not moved stay (0: never)")
}

func (j *jobFlags) addFlags(cmd *cobra.Command) {
	j.addPaceFlags(cmd)
	f := cmd.Flags()
	f.Uint32Var(&j.priority, "priority", 3, "1 (first) to 5")
	f.StringVar(&j.placement, "placement", "", "bounded_load, least_loaded or zone_spread (default: the cluster's)")
	f.BoolVar(&j.detach, "detach", false, "start it and return")
}

// validate reports all invalid flags at once.
func (j *jobFlags) validate(command string) error {
	var errs []error
	for name, d := range map[string]time.Duration{"--deadline": j.deadline, "--max-pause": j.maxPause} {
		if d < 0 {
			errs = append(errs, fmt.Errorf("%s must not be negative", name))
		}
	}
	switch j.placement {
	case "", "bounded_load", "least_loaded", "zone_spread":
	default:
		errs = append(errs, fmt.Errorf("--placement %q: want bounded_load, least_loaded or zone_spread", j.placement))
	}
	if j.priority > 5 {
		errs = append(errs, errors.New("--priority must be 1 to 5"))
	}
	if len(errs) > 0 {
		return usageError{errors.Join(errs...), command}
	}
	return nil
}

func (j *jobFlags) paceOptions() admin.PaceOptions {
	return admin.PaceOptions{MaxPause: j.maxPause, Rate: j.rate, Concurrency: j.concurrency}
}

func newDrainCmd(con *console) *cobra.Command {
	var (
		r      clusterFlags
		j      jobFlags
		cancel bool
	)
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all sessions off a node and give it no new ones",
		Long: "Blocks until the node is empty. The drain is a job of the cluster: it survives its leader,\n" +
			"and Ctrl-C leaves it running; `baton drain NODE --cancel` stops it. Given again, it follows\n" +
			"the one under way and sets its pace.",
		Example: "  baton drain n2 --max-pause 20ms --deadline 2m --json",
		Args:    cobra.ExactArgs(1),
	}
	r.addFlags(cmd)
	j.addFlags(cmd)
	cmd.Flags().BoolVar(&cancel, "cancel", false, "stop a drain; moved sessions stay where they are")
	cmd.MarkFlagsMutuallyExclusive("detach", "cancel")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if cancel {
			return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
				err := a.Undrain(ctx, args[0])
				if err == nil {
					printDone(con, "drain of "+args[0]+" stopped")
				}
				return err
			})
		}
		if err := j.validate("baton drain"); err != nil {
			return err
		}
		return runDrain(ctx, con, &r, args[0], j)
	})
	return cmd
}

// runDrain starts a drain and follows it.
func runDrain(ctx context.Context, con *console, r *clusterFlags, node string, j jobFlags) error {
	a, err := r.dialAdmin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	start, stop := context.WithTimeout(ctx, r.timeout)
	job, err := a.StartDrain(start, node, admin.DrainOptions{
		PaceOptions: j.paceOptions(), Deadline: j.deadline, Priority: j.priority, Placement: j.placement,
	})
	stop()
	if err != nil {
		return err
	}
	if j.detach {
		con.print(job, func(w io.Writer) {
			fmt.Fprintf(w, "job %d drains %s; `baton moves` shows its progress\n", job.Job, node)
		})
		return nil
	}
	return followJob(
		ctx,
		con,
		a.InCell(job.Cell),
		job.Job,
		fmt.Sprintf("the drain of %s continues; `baton drain %s --cancel` stops it", node, node),
		func(d admin.DrainReport) { printDrain(con, d) },
	)
}

// troubleAfter is how long a job must make no progress before its latest failed move is printed.
// Most failed moves are retried at once and need no message.
const troubleAfter = 3 * time.Second

// followJob prints a job's progress until the job ends, and then passes its report to show. If the
// command is interrupted first, it prints the hint leave.
func followJob(ctx context.Context, con *console, a *admin.Client, job uint64, leave string, show func(admin.DrainReport)) error {
	last, since, said := -1, time.Time{}, ""
	report, err := a.FollowJob(ctx, job, func(d admin.DrainReport) {
		if d.Remaining != last {
			last, since = d.Remaining, time.Now()
			con.logf("%d moved, %d to go", d.Moved, d.Remaining)
		}
		why := d.Waiting
		if why == "" && time.Since(since) > troubleAfter {
			why = d.Trouble
		}
		if why != said {
			if said = why; said != "" {
				con.logf("waiting: %s", said)
			}
		}
	})
	code := baton.CodeOf(err).String()
	switch {
	case err != nil && !report.Ended() && (ctx.Err() != nil || code == "deadline_exceeded"):
		con.logf("%s", leave)
		err = nil
	case err != nil && report.State == "done" && ctx.Err() != nil: // interrupted after the job ended, before its report was complete
		return localError{err}
	case err != nil && (!report.Ended() || report.State == "done"):
		return err
	}
	show(report)
	if report.Lost > 0 || report.Duplicated > 0 {
		return violation{fmt.Sprintf("job %d: %d sessions lost, %d duplicated", job, report.Lost, report.Duplicated)}
	}
	if err != nil {
		return printedError{localError{fmt.Errorf("job %d is %s: %w", job, report.State, err)}}
	}
	return nil
}

func printDrain(con *console, d admin.DrainReport) {
	con.print(d, func(w io.Writer) {
		name := d.Node
		if name == "" {
			name = "rebalance"
		}
		fmt.Fprintf(
			w,
			"%s: %s, moved %d, failed %d, lost %d, duplicated %d, remaining %d in %s; pause p50 %s, p99 %s, max %s\n",
			name,
			d.State,
			d.Moved,
			d.Failed,
			d.Lost,
			d.Duplicated,
			d.Remaining,
			formatMicros(d.TookUS),
			formatMicros(d.PauseUS.P50),
			formatMicros(d.PauseUS.P99),
			formatMicros(d.PauseUS.Max),
		)
		if d.Reason != "" {
			fmt.Fprintf(w, "because: %s\n", d.Reason)
		}
		if len(d.Unreachable) > 0 {
			fmt.Fprintf(w, "not checked, unreachable: %s\n", strings.Join(d.Unreachable, ", "))
		}
	})
}

func newUndrainCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "undrain NODE",
		Short:   "Let a drained node have sessions again",
		Example: "  baton undrain n2",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (string, error) {
		return args[0] + " takes sessions again", a.Undrain(ctx, args[0])
	}, printDone)
}

func newFenceCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:   "fence NODE",
		Short: "Declare a node dead: its present process can never act again",
		Long: "Its sessions get new owners once its lease has run out: about a second. A node that still renews\n" +
			"its lease is alive, and is not fenced (lease_held): drain it, or stop it first.",
		Example: "  baton fence n3",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (string, error) {
		return args[0] + " is fenced", a.Fence(ctx, args[0])
	}, printDone)
}
