package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// reasons are the valid values of --reason.
var reasons = []string{"planned_maintenance", "load_balancing", "health_degradation", "admin_request", "user_requested", "emergency"}

func newMigrateCmd(con *console) *cobra.Command {
	var (
		r          clusterFlags
		to         string
		reason     string
		deadline   time.Duration
		priority   int
		metadata   map[string]string
		connection uint64
		node       string
	)
	cmd := &cobra.Command{
		Use:   "migrate (ID --to NODE | --connection NUMBER --node NODE)",
		Short: "Move a live session, or all sessions of a connection, to another node",
		Long: "Moves a session and waits until the migration has ended. Exit 4 if it was refused or aborted:\nthe session is then where it was.\n\n" +
			"The sessions of a connection move one by one. Without --to, the cluster chooses a node for each. Exit 1 if a\n" +
			"session did not move, or if the leader stopped responding (state Unknown: see `baton session show`).",
		Example: "  baton migrate cart-7 --to n2 --reason load_balancing --deadline 10s\n  baton migrate --connection 17 --node n1 --to n2",
		Args: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("connection") {
				return cobra.ExactArgs(1)(cmd, args)
			}
			if len(args) > 0 || node == "" {
				return errors.New("--connection needs --node, and takes no session's id")
			}
			return nil
		},
	}
	r.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&to, "to", "", "name of the node to move it to")
	f.StringVar(&reason, "reason", "admin_request", strings.Join(reasons, ", "))
	f.DurationVar(&deadline, "deadline", 15*time.Second, "abort unless it pivoted within this time")
	f.IntVar(&priority, "priority", 3, "1 (first) to 5")
	f.StringToStringVar(&metadata, "meta", nil, "notes KEY=VALUE[,…] that are kept with the migration's record")
	f.Uint64Var(&connection, "connection", 0, "move the sessions of this connection (see baton clients --connections)")
	f.StringVar(&node, "node", "", "the node that has the connection")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if err := checkMigrateFlags(len(args) > 0 && to == "", reason, deadline, priority); err != nil {
			return err
		}
		wait := r
		wait.timeout += deadline
		return wait.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			req := admin.MigrateRequest{
				Session:    optionalArg(args),
				To:         to,
				Reason:     reason,
				DeadlineUS: deadline.Microseconds(),
				Priority:   uint32(priority),
				Metadata:   metadata,
			}
			if len(args) == 0 {
				return migrateConnection(ctx, con, a, node, connection, req)
			}
			m, err := a.Migrate(ctx, req)
			if err == nil {
				printMigration(con, m)
			}
			return err
		})
	})
	return cmd
}

func checkMigrateFlags(lacksTarget bool, reason string, deadline time.Duration, priority int) error {
	var errs []error
	if lacksTarget {
		errs = append(errs, errors.New("--to is required"))
	}
	if !slices.Contains(reasons, reason) {
		errs = append(errs, fmt.Errorf("--reason %q: want one of %s", reason, strings.Join(reasons, ", ")))
	}
	if deadline <= 0 {
		errs = append(errs, errors.New("--deadline must be positive"))
	}
	if priority < 1 || priority > 5 {
		errs = append(errs, errors.New("--priority must be 1 to 5"))
	}
	if len(errs) > 0 {
		return usageError{errors.Join(errs...), "baton migrate"}
	}
	return nil
}

func printMigration(con *console, m admin.MigrationInfo) {
	m.Steps = nonNil(m.Steps)
	con.print(m, func(w io.Writer) {
		fmt.Fprintf(
			w,
			"migration %d: %s from %s to %s, %s, epoch %d, paused %s\n",
			m.Migration,
			m.Session,
			m.From,
			m.To,
			m.State,
			m.Epoch,
			formatMicros(m.PauseUS),
		)
		if m.Why != "" {
			fmt.Fprintf(w, "because: %s\n", m.Why)
		}
		for _, s := range m.Steps {
			fmt.Fprintf(w, "  %s  %-20s %s\n", s.At.Format("15:04:05.000"), s.State, formatMicros(s.TookUS))
		}
	})
}
