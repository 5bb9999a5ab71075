package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newTimeJumpCmd(con *console) *cobra.Command {
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "time-jump",
		Short: "Show, confirm or dismiss the jump of log time after a long outage",
		Long: "After an outage or a restore, log time jumps ahead by the time that the voters' clocks show to have passed.\n" +
			"Before a jump of more than a day, or of 30 days if several voters agree, the cluster waits for your decision.",
		Example: "  baton time-jump\n  baton time-jump confirm",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.TimeJump, error) {
		st, err := a.Status(ctx)
		return st.TimeJump, err
	}, printTimeJump)
	cmd.AddCommand(
		newTimeJumpDecisionCmd(con, "confirm", "Apply the pending jump: overdue alarms run, and sessions and keys expire", false),
		newTimeJumpDecisionCmd(con, "dismiss", "Drop the pending jump: alarms and TTLs go on as if no time had passed", true),
	)
	return withCellFlag(cmd)
}

func newTimeJumpDecisionCmd(con *console, verb, short string, dismiss bool) *cobra.Command {
	return withCellFlag(
		bindAdminCall(con, &cobra.Command{Use: verb, Short: short, Example: "  baton time-jump " + verb, Args: cobra.NoArgs},
			func(ctx context.Context, a *admin.Client, _ []string) (admin.TimeJump, error) {
				return a.DecideTimeJump(ctx, admin.TimeJumpDecision{Dismiss: dismiss})
			}, printTimeJump),
	)
}

func printTimeJump(con *console, j admin.TimeJump) {
	con.print(j, func(w io.Writer) {
		fmt.Fprintf(w, "pending %s, applied so far %s\n", formatJump(j.PendingUS), formatJump(j.TotalUS))
	})
}

func formatJump(us uint64) string {
	return (time.Duration(us) * time.Microsecond).Round(time.Second).String()
}
