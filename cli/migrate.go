package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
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

func newMigrationsCmd(con *console) *cobra.Command {
	var (
		r     clusterFlags
		watch bool
		limit int
	)
	cmd := &cobra.Command{
		Use:     "migrations",
		Aliases: []string{"migration"},
		Short:   "List migrations, newest first, or abort a migration",
		Example: "  baton migrations --limit 20\n  baton migrations --watch --json",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().BoolVar(&watch, "watch", false, "follow: print each migration when it begins and when its state changes")
	cmd.Flags().IntVar(&limit, "limit", 50, "at most this many")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if limit < 1 {
			return usageError{errors.New("--limit must be at least 1"), "baton migrations"}
		}
		seen := map[string]string{}
		show := func() error {
			return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
				list, err := a.Migrations(ctx, limit+1)
				if err != nil {
					return err
				}
				if watch {
					list = list[:min(len(list), limit)]
				}
				printMigrations(con, truncateList(con, list, limit), watch, seen)
				return nil
			})
		}
		if !watch {
			return show()
		}
		return con.runPeriodically(ctx, watchEvery, show)
	})
	cmd.AddCommand(newMigrationAbortCmd(con))
	return withCellFlag(cmd)
}

// printMigrations prints a list of migrations. With watch it prints only migrations whose state
// differs from the state recorded in seen, oldest first, and updates seen.
func printMigrations(con *console, list []admin.MigrationInfo, watch bool, seen map[string]string) {
	if !watch {
		printList(
			con,
			list,
			printTableByCell,
			"MIGRATION SESSION STATE FROM TO EPOCH PAUSE REASON BY WHY",
			func(m admin.MigrationInfo) []string {
				return []string{
					m.Cell,
					formatInt(m.Migration),
					describeMoved(m),
					m.State,
					m.From,
					m.To,
					formatInt(m.Epoch),
					formatMicros(m.PauseUS),
					m.Reason,
					m.By,
					m.Why,
				}
			},
		)
		return
	}
	for i := len(list) - 1; i >= 0; i-- {
		m := list[i]
		id := strings.TrimSpace(m.Cell + "  " + formatInt(m.Migration))
		if seen[id] == m.State {
			continue
		}
		seen[id] = m.State
		con.print(m, func(w io.Writer) {
			fmt.Fprintf(
				w,
				"%s  %s  %s -> %s  %s  epoch %d  paused %s  %s\n",
				id,
				describeMoved(m),
				m.From,
				m.To,
				m.State,
				m.Epoch,
				formatMicros(m.PauseUS),
				m.Why,
			)
		})
	}
}

// describeMoved returns the session of a migration, or the size of a batch.
func describeMoved(m admin.MigrationInfo) string {
	if m.Sessions > 0 {
		return fmt.Sprintf("(batch of %d)", m.Sessions)
	}
	return m.Session
}

func newMigrationAbortCmd(con *console) *cobra.Command {
	var r clusterFlags
	cmd := &cobra.Command{
		Use:     "abort MIGRATION",
		Short:   "Abort a migration that has not pivoted",
		Example: "  baton migrations abort 1234567 --json",
		Args:    cobra.ExactArgs(1),
	}
	r.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		id, err := strconv.ParseUint(args[0], 10, 64)
		if err != nil {
			return usageError{
				fmt.Errorf("MIGRATION must be a number, as `baton migrations` prints it, not %q", args[0]),
				"baton migrations abort",
			}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			m, err := a.AbortMigration(ctx, id)
			if err == nil {
				printMigration(con, m)
			}
			return err
		})
	})
	return withCellFlag(cmd)
}
