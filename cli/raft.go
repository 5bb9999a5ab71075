package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newRaftCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "raft",
		Short:   "Change the voters and the leader",
		Example: "  baton raft transfer-leader\n  baton raft replace n3",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newTransferLeaderCmd(con), newRaftPromoteCmd(con), newRaftReplaceCmd(con))
	return cmd
}

func newTransferLeaderCmd(con *console) *cobra.Command {
	return withCellFlag(bindAdminCall(con, &cobra.Command{
		Use:     "transfer-leader",
		Short:   "Hand leadership to the voter that is best prepared",
		Example: "  baton raft transfer-leader",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (string, error) {
		return "leadership handed on", a.TransferLeader(ctx)
	}, printDone))
}

// bindServerChange makes cmd call fn, which changes the Raft configuration, and print the result.
// text formats the result for output without --json.
func bindServerChange(con *console, r *clusterFlags, cmd *cobra.Command, text func(admin.ServerChange) string,
	fn func(ctx context.Context, a *admin.Client, args []string) (admin.ServerChange, error)) *cobra.Command {
	r.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			c, err := fn(ctx, a, args)
			if err != nil {
				return err
			}
			con.print(c, func(w io.Writer) { fmt.Fprintln(w, text(c)) })
			return nil
		})
	})
	return cmd
}

func newRaftPromoteCmd(con *console) *cobra.Command {
	return bindServerChange(con, &clusterFlags{}, &cobra.Command{
		Use:     "promote NODE",
		Short:   "Give a node that follows a vote",
		Long:    "It must serve, and have caught up. A node beyond the setting target-voters joins without a vote;\nwhere a vote is missing, or its voter is dead for long, it gets it by itself.",
		Example: "  baton raft promote n4",
		Args:    cobra.ExactArgs(1),
	}, func(c admin.ServerChange) string { return c.Node + " votes" },
		func(ctx context.Context, a *admin.Client, args []string) (admin.ServerChange, error) {
			return a.Promote(ctx, args[0])
		})
}

func newRaftReplaceCmd(con *console) *cobra.Command {
	var with string
	cmd := bindServerChange(con, &clusterFlags{}, &cobra.Command{
		Use:     "replace NODE",
		Short:   "Move a node's vote to a spare",
		Long:    "The node follows from then on. It need not be alive. One change at a time: while the\nvoters change, and for some seconds after, no dead node can be fenced. If the command fails,\nboth nodes may have a vote: run it again.",
		Example: "  baton raft replace n3\n  baton raft replace n3 --with n5",
		Args:    cobra.ExactArgs(1),
	}, func(c admin.ServerChange) string {
		if c.Replacement == "" { // an earlier request has already promoted the replacement
			return c.Node + " no longer votes"
		}
		return c.Replacement + " votes, " + c.Node + " does not"
	},
		func(ctx context.Context, a *admin.Client, args []string) (admin.ServerChange, error) {
			return a.Replace(ctx, admin.ReplaceRequest{Node: args[0], With: with})
		})
	cmd.Flags().StringVar(&with, "with", "", "the node that gets the vote (default: any that follows and has caught up)")
	return cmd
}

// leaveTimeout is the default timeout of "leave". It is long because the node's sessions must move
// first.
const leaveTimeout = 10 * time.Minute

func newLeaveCmd(con *console) *cobra.Command {
	var (
		r    clusterFlags
		dead bool
	)
	cmd := &cobra.Command{
		Use:   "leave [NODE]",
		Short: "Take a node out of the cluster permanently",
		Long: "Its sessions move to other nodes, its vote goes, and it stops; its data directory cannot be\n" +
			"used again. Without NODE it is the node at --addr, if that names one. To stop a node that\n" +
			"shall come back, send it SIGTERM instead: it stays a voter.\n\n" +
			"A node that is down needs --dead. That is refused if the node is running, or if too few voters\n" +
			"would be left. Its machine can join again with an empty data directory and a new join token.",
		Example: "  baton leave n4\n  baton leave --addr 127.0.0.1:7431\n  baton leave --dead n3",
		Args:    cobra.MaximumNArgs(1),
		PreRunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case dead && len(args) == 0:
				return errors.New("--dead needs the name of the node")
			case !dead && cmd.Flags().Changed("cell"):
				return errors.New("--cell needs --dead")
			case len(args) == 0 && len(r.addrs) > 1:
				return errors.New("--addr has several addresses: name the node that is to leave")
			}
			if dead && !cmd.Flags().Changed("timeout") {
				r.timeout = defaultTimeout // no session has to move first
			}
			return nil
		},
	}
	bindServerChange(con, &r, cmd, func(c admin.ServerChange) string { return c.Node + " has left" },
		func(ctx context.Context, a *admin.Client, args []string) (admin.ServerChange, error) {
			if dead {
				return a.RemoveServer(ctx, args[0])
			}
			return a.Leave(ctx, optionalArg(args))
		})
	r.setDefaultTimeout(leaveTimeout)
	cmd.Flags().BoolVar(&dead, "dead", false, "the node is down, and will not come back")
	return withCellFlag(cmd)
}
