package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/restore"
)

// notCarried says what does not survive an export and its import.
const notCarried = "Export and import do not carry logins, secrets, tokens, settings, Redis keys, members,\n" +
	"streams, messages, pushes, the recorded replies of calls, or the checkpoints, outputs and results of tasks."

func newExportCmd(con *console) *cobra.Command {
	c := sessionSource{con: con, command: "baton export"}
	var prefix, session nonEmpty
	cmd := &cobra.Command{
		Use:   "export [--prefix PREFIX | --session ID] [--at MOMENT] [--from SOURCE]",
		Short: "Print the data of sessions as JSON",
		Long: "Prints one line for each session, in the order of their ids: its options, keys, collections, alarms and\n" +
			"tasks. `baton import` reads these lines.\n" + notCarried + "\n" +
			"An export is complete only if its last line is {\"complete\":true,…}.\n" +
			"The whole backup is checked first, and the selected sessions are kept in TMPDIR, encrypted. A continuous\n" +
			"backup is replayed there, in a private directory.\n\n" +
			"With --session it prints only that session's object, with each value on a line of its own. It then reads the\n" +
			"running cluster, unless --at or --from names a backup.\n\n" + snapshotSourceHelp,
		Example: "  baton export --prefix cart: > carts.jsonl\n" +
			"  baton export --session cart:7 > cart-7.json\n" +
			"  baton export --from s3://backups/shop --at 2026-03-01T14:05:00Z --backup-key-file backup.key > all.jsonl",
		Args: cobra.NoArgs,
	}
	c.addFlags(cmd, "read this backup, and ask no cluster (default: the target of the cluster's backup policy)")
	cmd.Flags().Var(&prefix, "prefix", "only the sessions whose ids begin with this")
	cmd.Flags().Var(&session, "session", "only the session with this id; --timeout then defaults to "+snapshotTimeout.String())
	cmd.MarkFlagsMutuallyExclusive("prefix", "session")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if session != "" {
			if !cmd.Flags().Changed("timeout") {
				c.cluster.timeout = snapshotTimeout
			}
			return c.exportSession(ctx, string(session))
		}
		extract, err := c.extractToExport(ctx, selection{name: string(prefix), isPrefix: true})
		if err != nil {
			return err
		}
		defer extract.Close()
		var sessions int
		err = untilInterrupted(ctx, func() (err error) { // a write to a pipe blocks until it is read
			sessions, err = extract.ExportAll(con.Stdout)
			return err
		})
		if err != nil {
			return printedError{err} // an error object would continue an unfinished line
		}
		con.logf("exported %d sessions\n%s", sessions, notCarried)
		return nil
	})
	return cmd
}

// exportSession prints one session of the running cluster, or of a backup if the flags name one.
func (c *sessionSource) exportSession(ctx context.Context, id string) error {
	if c.from == "" && !c.source.at.isSet() {
		return c.cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return exportLive(ctx, c.con, a, id) })
	}
	wanted := selection{name: id}
	extract, err := c.extractToExport(ctx, wanted)
	if err != nil {
		return err
	}
	defer extract.Close()
	s, err := requireSession(extract, wanted)
	if err != nil {
		return err
	}
	return untilInterrupted(ctx, func() error { return extract.Export(c.con.Stdout, s) })
}

// extractToExport reads the selected sessions. It needs the running cluster only if --from is not set.
func (c *sessionSource) extractToExport(ctx context.Context, wanted selection) (*restore.Extract, error) {
	if c.from != "" {
		wanted.cell = c.cell
		return c.source.extractSessions(ctx, c.con, c.from, wanted)
	}
	a, err := c.cluster.dialAdmin(ctx)
	if err != nil {
		return nil, err
	}
	defer a.Close()
	wanted.needsNewest = !c.source.at.isSet()
	return c.extractLive(ctx, a, wanted)
}

func exportLive(ctx context.Context, con *console, a *admin.Client, id string) error {
	var consistent bool
	err := untilInterrupted(ctx, func() (err error) {
		consistent, err = restore.ExportLive(ctx, con.Stdout, a, id)
		return err
	})
	if err == nil && !consistent {
		con.logf("the session has changed during the export; for the state of one moment, repeat it or use --at")
	}
	return err
}
