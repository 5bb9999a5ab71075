package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/operator/restore"
)

const (
	// restoreTimeout is the default time for which one request of a restore is retried. It covers a handoff.
	restoreTimeout = 2 * time.Minute
	// restoreRateMin lets the largest value arrive before the cluster drops an idle restore.
	restoreRateMin = 64 << 10
)

// sessionRestore is the command "session restore".
type sessionRestore struct {
	con              *console
	cluster          clusterFlags
	source           sourceFlags
	options          restore.Options
	from, prefix, as string
	cell             string
	noUndo           bool
	// policy is that of the running cluster.
	policy admin.BackupPolicy
}

func newSessionRestoreCmd(con *console) *cobra.Command {
	c := sessionRestore{con: con, options: restore.Options{Rate: restore.RateDefault}}
	cmd := &cobra.Command{
		Use:   "restore (ID | --prefix PREFIX) (--at MOMENT | --from SOURCE)",
		Short: "Restore sessions from a backup into the running cluster",
		Long: "Restores a session's keys and collections as a new session, and prints its new secret. Each session\n" +
			"appears at once or not at all. Revocations stay. Waiting messages and pushes are not sent again.\n" +
			"The whole backup is checked first, and the selected sessions are kept in TMPDIR, encrypted. A continuous\n" +
			"backup is replayed there, in a private directory.\n\n" + snapshotSourceHelp,
		Example: "  baton session restore cart-7 --at 2026-03-01T14:05:00Z --backup-key-file backup.key --dry-run\n" +
			"  baton session restore cart-7 --from sessions.snap --as cart-7-old\n" +
			"  baton session restore --prefix cart- --from sessions.snap --json",
		Args: cobra.MaximumNArgs(1),
		RunE: con.wrapRun(c.run),
	}
	c.cluster.addFlags(cmd)
	c.cluster.setDefaultTimeout(restoreTimeout)
	f := cmd.Flags()
	c.source.addFlags(f)
	c.source.addMomentFlags(f)
	f.StringVar(&c.from, "from", "", "the backup (default with --at: the target of the cluster's backup policy)")
	f.StringVar(&c.cell, "from-cell", "", "read only this cell of a continuous backup; --at INDEX needs it if the cluster has several")
	f.StringVar(&c.prefix, "prefix", "", "restore all sessions whose ids begin with this, and skip those that exist")
	f.Func("as", "restore under this `id`; with --prefix, replace the prefix by this", func(id string) error {
		c.as = id
		if id == "" { // as from an unset variable; with --overwrite it would replace the original
			return errors.New("it must not be empty")
		}
		return nil
	})
	f.BoolVar(&c.options.DryRun, "dry-run", false, "only check, and print what would be restored")
	f.BoolVar(&c.options.Overwrite, "overwrite", false, "replace a session that exists: its present state is deleted")
	f.BoolVar(&c.noUndo, "no-undo", false, "with --overwrite: go on even if the continuous backup could not bring the present session back")
	f.BoolVar(
		&c.options.Timers,
		"run-alarms-and-tasks",
		false,
		"also restore alarms and tasks, with their former idempotency keys; overdue ones run at once",
	)
	f.Var((*sizeFlag)(&c.options.Rate), "rate", "send at most this many bytes a second, at least 64KiB")
	return cmd
}

func (c *sessionRestore) validate(args []string) error {
	switch {
	case (len(args) == 0) == (c.prefix == ""):
		return errors.New("name either a session or a --prefix")
	case c.from == "" && !c.source.at.isSet():
		return errors.New("name a moment with --at, or a backup with --from")
	case c.as != "" && c.options.Timers:
		return errors.New(
			"--run-alarms-and-tasks cannot be used with --as: idempotency keys depend on the session's id, so other systems would not recognize a repeat",
		)
	case c.options.Rate < restoreRateMin:
		return errors.New("--rate must be at least 64KiB")
	}
	return nil
}

func (c *sessionRestore) run(ctx context.Context, args []string) error {
	if err := c.validate(args); err != nil {
		return usageError{err, "baton session restore"}
	}
	a, err := c.cluster.dialAdmin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	name, isPrefix := c.prefix, len(args) == 0
	if !isPrefix {
		name = args[0]
	}
	extract, err := c.extract(ctx, a, selection{name: name, isPrefix: isPrefix, cell: c.cell})
	if err != nil {
		return err
	}
	defer extract.Close()
	undo, err := c.prepareUndo(ctx, a, selection{name: cmp.Or(c.as, name), isPrefix: isPrefix})
	if err != nil {
		return err
	}
	defer undo.await(ctx, c.con, a)
	c.options.Timeout = c.cluster.timeout
	restorer := restore.NewRestorer(extract, a, c.options)
	var restored, bytes uint64
	var refusal error
	for _, s := range extract.Sessions {
		id := s.ID
		if c.as != "" {
			id = c.as + strings.TrimPrefix(id, name)
		}
		switch out, err := restorer.Restore(ctx, s, id); {
		case err == nil:
			restored, bytes = restored+1, bytes+out.Bytes
			line := restoredSessionJSON{out, undo.command(out)}
			c.con.print(line, func(w io.Writer) { c.printOutcome(w, line) })
		case isPrefix && baton.CodeOf(err) == baton.CodeSessionExists && !c.options.Overwrite:
			c.con.logf("skipped %s, which exists", id)
		case isPrefix && exitCode(err) == exitRefused && !isTransient(err):
			c.con.logf("%s: %v", id, err)
			refusal = err
		default:
			return err
		}
	}
	if isPrefix {
		c.con.logf("%s %d of %d sessions, %s", c.verb(), restored, len(extract.Sessions), formatSize(bytes))
	}
	return refusal
}

// extract reads the selected sessions. If the source is the running cluster's own backup, it first waits for the moment.
func (c *sessionRestore) extract(ctx context.Context, a *admin.Client, wanted selection) (_ *restore.Extract, err error) {
	request, cancel := context.WithTimeout(ctx, c.cluster.timeout)
	defer cancel()
	c.policy, err = a.BackupPolicy(request)
	switch {
	case err != nil:
		return nil, err
	case c.from == "" && c.policy.Target == "":
		return nil, usageError{errors.New("the cluster has no continuous backup: name a backup with --from"), "baton session restore"}
	case c.from == "":
		c.from, c.source.endpoint = c.policy.Target, cmp.Or(c.source.endpoint, c.policy.Endpoint)
		c.source.region = c.policy.Region
		if err := awaitPath(ctx, c.from); err != nil {
			return nil, err
		}
		if strings.HasPrefix(c.from, "/") && !isDir(c.from) {
			return nil, localError{
				fmt.Errorf("the cluster's backup is in %s, which this machine does not have: name its path here with --from", c.from),
			}
		}
	}
	wanted.isAtTarget = c.from == c.policy.Target
	if _, file := splitSnapshotSource(c.from); file == "" {
		if err := awaitShipped(ctx, c.con, a, c.source.at, &wanted); err != nil {
			return nil, err
		}
		if err := c.checkShipped(wanted); err != nil {
			return nil, err
		}
	}
	return c.source.extractSessions(ctx, c.con, c.from, wanted)
}

// checkShipped refuses a moment of the running cluster whose writes are not all in the backup. A replay would end before them,
// as it does for an idle cell. It only warns if the newest state is wanted, or that of another cluster.
func (c *sessionRestore) checkShipped(wanted selection) error {
	const lacking = "the cluster has not shipped all writes up to that moment: see `baton status`"
	own := wanted.live.ClusterID
	switch {
	case !wanted.isBehind:
	case c.source.at.isSet() && cmp.Or(c.source.fromCluster, own) == own:
		return &baton.Error{
			Code:    baton.CodeBadRequest,
			Message: lacking + ". Name an earlier moment, or with --from-cell a cell whose backup works",
		}
	default:
		fmt.Fprintln(c.con.Stderr, "warning: "+lacking)
	}
	return nil
}

// restoredSessionJSON is one line in the output of "session restore".
type restoredSessionJSON struct {
	restore.Outcome
	Undo string `json:"undo,omitempty"`
}

func (c *sessionRestore) verb() string {
	if c.options.DryRun {
		return "would restore"
	}
	return "restored"
}

func (c *sessionRestore) printOutcome(w io.Writer, out restoredSessionJSON) {
	fmt.Fprintf(w, "%s %s", c.verb(), out.From)
	if out.ID != out.From {
		fmt.Fprintf(w, " as %s", out.ID)
	}
	if out.Replaced {
		fmt.Fprint(w, " in place of the present session")
	}
	fmt.Fprintf(w, ": %d keys, %d items, %s", out.Keys, out.Items, formatSize(out.Bytes))
	if c.options.Timers {
		fmt.Fprintf(w, ", with %d alarms and tasks", out.Timers)
	} else if out.Timers > 0 {
		fmt.Fprintf(w, ", without its %d alarms and tasks", out.Timers)
	}
	fmt.Fprintln(w)
	if out.Secret != "" {
		fmt.Fprintf(w, "secret %s\n", out.Secret)
	}
	if out.Undo != "" {
		fmt.Fprintf(w, "to undo: %s\n", out.Undo)
	}
}

func newSessionExportCmd(con *console) *cobra.Command {
	var cluster clusterFlags
	var source sourceFlags
	var from string
	cmd := &cobra.Command{
		Use:   "export ID [--from SOURCE]",
		Short: "Print a session's data as JSON",
		Long: "Prints the keys, the items of all collections, and the inputs of alarms and tasks. It reads the running\n" +
			"cluster, or with --from a backup.\n\n" + snapshotSourceHelp,
		Example: "  baton session export cart-7 > cart-7.json\n  baton session export cart-7 --from sessions.snap",
		Args:    cobra.ExactArgs(1),
	}
	cluster.addFlags(cmd)
	cluster.setDefaultTimeout(snapshotTimeout)
	source.addFlags(cmd.Flags())
	source.addMomentFlags(cmd.Flags())
	cmd.Flags().StringVar(&from, "from", "", "read this backup instead of the cluster")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if from == "" && source.at.isSet() {
			return usageError{errors.New("--at needs the location of the backup in --from"), "baton session export"}
		}
		if from == "" {
			return cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
				var consistent bool
				err := untilInterrupted(ctx, func() (err error) { // a write to a pipe blocks until it is read
					consistent, err = restore.ExportLive(ctx, con.Stdout, a, args[0])
					return err
				})
				if err == nil && !consistent {
					con.logf("the session has changed during the export; for the state of one moment, repeat it or use --from")
				}
				return err
			})
		}
		extract, err := source.extractSessions(ctx, con, from, selection{name: args[0]})
		if err != nil {
			return err
		}
		defer extract.Close()
		return untilInterrupted(ctx, func() error { return extract.Export(con.Stdout, extract.Sessions[0]) })
	})
	return cmd
}
