package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// sessionsShown is how many of a connection's sessions the table lists.
const sessionsShown = 3

func newConnectionsCmd(con *console) *cobra.Command {
	var (
		r clusterFlags
		f admin.ConnectionFilter
	)
	cmd := &cobra.Command{
		Use:     "connections",
		Short:   "List clients' connections and the sessions that they carry",
		Example: "  baton connections --node n1\n  baton connections --session cart-7 --json",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().StringVar(&f.Node, "node", "", "only connections to this node (default: all reachable nodes)")
	cmd.Flags().StringVar(&f.Session, "session", "", "only connections that carry this session")
	cmd.Flags().IntVar(&f.Limit, "limit", 1000, "at most this many")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if f.Limit < 1 {
			return usageError{errors.New("--limit must be at least 1"), "baton connections"}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			limit := f.Limit
			f.Limit++
			list, err := a.Connections(ctx, f)
			if err == nil {
				printConnections(con, truncateList(con, list, limit))
			}
			return err
		})
	})
	cmd.AddCommand(newMoveConnectionCmd(con))
	return withCellFlag(cmd)
}

func printConnections(con *console, list []admin.ConnectionInfo) {
	printList(
		con,
		list,
		printTable,
		"NODE ID REMOTE HANDSHAKE AGE SESSIONS RTT RECEIVED SENT LOST WHICH WHO",
		func(c admin.ConnectionInfo) []string {
			how := "full"
			switch {
			case c.Relay:
				how = "relay"
			case c.ZeroRTT:
				how = "0-rtt"
			case c.Resumed:
				how = "resumed"
			}
			shown := strings.Join(c.Sessions[:min(len(c.Sessions), sessionsShown)], ",")
			if n := len(c.Sessions) - sessionsShown; n > 0 {
				shown += fmt.Sprintf(" and %d more", n)
			}
			return []string{
				c.Node,
				formatInt(c.ID),
				c.Remote,
				how,
				(time.Duration(c.AgeUS) * time.Microsecond).Round(time.Second).String(),
				formatInt(
					len(c.Sessions),
				),
				formatMicros(int64(c.RTTUS)),
				formatInt(c.BytesReceived),
				formatInt(c.BytesSent),
				formatInt(c.PacketsLost),
				shown,
				strings.Join(c.Identities[:min(len(c.Identities), sessionsShown)], ","),
			}
		},
	)
}

func newMoveConnectionCmd(con *console) *cobra.Command {
	var (
		r        clusterFlags
		node     string
		req      admin.MigrateRequest
		deadline time.Duration
	)
	cmd := &cobra.Command{
		Use:   "move ID --node NODE",
		Short: "Move all sessions of a connection",
		Long: "Moves every session that a connection carries, each by itself, and reports the result of each.\n" +
			"Exit 1 if a session did not move, or if the leader stopped responding (state Unknown:\nsee `baton session show`).",
		Example: "  baton connections move 17 --node n1 --to n2",
		Args:    cobra.ExactArgs(1),
	}
	r.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&node, "node", "", "the node that has the connection")
	f.StringVar(&req.To, "to", "", "node to move them to (default: the cluster chooses for each)")
	f.StringVar(&req.Reason, "reason", "admin_request", strings.Join(reasons, ", "))
	f.DurationVar(&deadline, "deadline", 15*time.Second, "of each move")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		id, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil || node == "" || deadline <= 0 {
			return usageError{
				errors.New("want the connection's number, as `baton connections` prints it, its --node, and a positive --deadline"),
				"baton connections move",
			}
		}
		req.DeadlineUS = deadline.Microseconds()
		a, err := r.dialAdmin(ctx)
		if err != nil {
			return err
		}
		defer a.Close()
		ctx, cancel := context.WithTimeout(ctx, deadline+r.timeout)
		defer cancel()
		list, err := a.MigrateConnection(ctx, node, id, req)
		if err != nil && len(list) == 0 {
			return err
		}
		failed := 0
		for _, m := range list {
			if m.Code != "" {
				failed++
			}
			con.print(m, func(w io.Writer) { fmt.Fprintf(w, "%s  %s -> %s  %s  %s\n", m.Session, m.From, m.To, m.State, m.Why) })
		}
		if failed > 0 {
			return printedError{localError{fmt.Errorf("%d of %d sessions did not move, or have an unknown outcome", failed, len(list))}}
		}
		return nil
	})
	return cmd
}
