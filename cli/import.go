package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/backup/restore"
)

const (
	// importsAtOnce is how many small sessions are under way, so that they share requests. It leaves half of a cell's
	// unfinished restores to others. Sessions larger than importSmallBytes are imported one at a time, which bounds the memory.
	importsAtOnce    = 128
	importSmallBytes = 128 << 10
	// At importRateMin, none of those sessions waits so long that the cluster drops it.
	importRateMin     = 1 << 20
	importRateDefault = 32 << 20
)

// sessionImport is the command "import".
type sessionImport struct {
	con      *console
	cluster  clusterFlags
	options  restore.Options
	defaults restore.Defaults

	logProgress                func(format string, args ...any)
	imported, existing, logins int
	failures                   []error
	hasStopped                 bool // no further session is sent
}

func newImportCmd(con *console) *cobra.Command {
	c := sessionImport{con: con, options: restore.Options{Timers: true, Rate: importRateDefault}}
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Create sessions from JSON, such as an export",
		Long: "Creates a session for each line of FILE, or of standard input for -, and prints its new secret.\n" +
			"The whole input is checked first, and kept in TMPDIR, encrypted. Each session appears at once or\n" +
			"not at all. Sessions that exist are skipped, so you can repeat an interrupted import.\n" +
			"Tasks, and alarms without a time, arrive as failed work. Overdue alarms run at once.\n" + notCarried,
		Example: "  baton import all.jsonl >> secrets.txt\n" +
			"  baton import carts.jsonl --ttl never --shared=false --state-version 0 >> secrets.txt",
		Args: cobra.ExactArgs(1),
	}
	c.cluster.addFlags(cmd)
	c.cluster.setDefaultTimeout(restoreTimeout)
	f := cmd.Flags()
	var ttl ttlFlag
	f.Var(&ttl, "ttl", `for lines without "ttl_s": a duration, or never`)
	f.Lookup("ttl").DefValue = ""
	shared := f.Bool("shared", false, `for lines without "shared": --shared or --shared=false`)
	version := f.Uint32("state-version", 0, `for lines without "state_version": that of the Go handlers, or 0`)
	f.BoolVar(&c.options.Overwrite, "overwrite", false, "replace the sessions that exist: their state is deleted")
	f.Var((*sizeFlag)(&c.options.Rate), "rate", "send at most this many bytes a second, at least 1MiB")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if c.options.Rate < importRateMin {
			return usageError{errors.New("--rate must be at least 1MiB"), "baton import"}
		}
		if f.Changed("ttl") {
			c.defaults.TTLS = new(max(time.Duration(ttl).Seconds(), 0))
		}
		if f.Changed("shared") {
			c.defaults.Shared = shared
		}
		if f.Changed("state-version") {
			c.defaults.StateVersion = version
		}
		return c.run(ctx, args[0])
	})
	return cmd
}

func (c *sessionImport) run(ctx context.Context, file string) error {
	a, err := c.cluster.dialAdmin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	var extract *restore.Extract
	var input restore.Input
	c.logProgress = c.con.progressLog()
	if err := untilInterrupted(ctx, func() (err error) {
		extract, input, err = c.read(file)
		return err
	}); err != nil {
		return err
	}
	defer extract.Close()
	c.options.Timeout = c.cluster.timeout
	restorer := restore.NewRestorer(extract, a, c.options)
	revoked, err := restorer.RevokeUsers(ctx) // before there is anything to read
	if err != nil {
		return err
	}
	if revoked > 0 {
		c.con.logf("revoked %d users in all sessions, as in the export", revoked)
	}
	err = c.sendAll(ctx, restorer, extract, input.Sessions)
	c.con.logf("imported %d of %d sessions, and skipped %d that exist\n%s", c.imported, input.Sessions, c.existing, notCarried)
	noteSkippedLogins(c.con, c.logins)
	if input.FailedWork > 0 {
		c.con.logf("%d tasks and alarms arrive as failed work: see `baton session list --failures`", input.FailedWork)
	}
	if input.LeftOut > 0 {
		c.con.logf("%d streams and undelivered messages are left out", input.LeftOut)
	}
	if input.IsPartial {
		c.con.logf("warning: the input is not a whole export: its last line is missing, or has another count")
	}
	if input.NotForApps != 0 {
		c.con.logf(`warning: only handlers in Go can read all of line %d: an app needs keys that begin with "baton.app/", `+
			`collections that begin with "app:", and values in "json"`, input.NotForApps)
	}
	if c.imported > 0 && ctx.Err() == nil {
		warnOfFullQuotas(ctx, c.con, a, extract)
	}
	if len(c.failures) > 0 { // in one message, because --json prints only that
		err = &baton.Error{Code: baton.CodeOf(c.failures[0]), Message: errors.Join(c.failures...).Error()}
	}
	return cmp.Or(endOf(ctx), err)
}

func (c *sessionImport) read(file string) (*restore.Extract, restore.Input, error) {
	in := c.con.Stdin
	if file != standardStream {
		f, err := os.Open(file)
		if err != nil {
			return nil, restore.Input{}, err
		}
		defer f.Close()
		in = f
	}
	return restore.ReadLines(in, c.defaults, func(sessions int) { c.logProgress("read %d sessions", sessions) })
}

// importResult is the outcome for one line. Its JSON is a line in the output of "import".
type importResult struct {
	ID     string `json:"id"`
	Secret string `json:"secret"`
	line   int
	err    error
}

func (c *sessionImport) sendAll(ctx context.Context, restorer *restore.Restorer, extract *restore.Extract, total int) error {
	results, pending := make(chan importResult, importsAtOnce), 0
	send := func(s *restore.Session) {
		out, err := restorer.Restore(ctx, s, s.ID)
		results <- importResult{s.ID, out.Secret, s.Line, err}
	}
	awaitAllBut := func(n int) {
		for ; pending > n || len(results) > 0; pending-- {
			c.record(<-results)
			c.logProgress("%d of %d sessions are done", c.imported+c.existing, total)
		}
	}
	defer awaitAllBut(0)
	for s, err := range extract.Sessions() {
		if err != nil || c.hasStopped || ctx.Err() != nil {
			return err
		}
		if restore.IsLogin(s.ID) {
			c.logins++
			continue
		}
		pending++
		if s.Bytes > importSmallBytes {
			send(s)
		} else {
			go send(s)
		}
		awaitAllBut(importsAtOnce - 1)
	}
	return nil
}

func (c *sessionImport) record(r importResult) {
	switch {
	case r.err == nil:
		c.imported++
		c.con.print(r, func(w io.Writer) { fmt.Fprintf(w, "%s\t%s\n", r.ID, r.Secret) })
	case baton.CodeOf(r.err) == baton.CodeSessionExists && !c.options.Overwrite:
		c.existing++
	case !c.hasStopped:
		c.failures = append(c.failures, fmt.Errorf("line %d: %w", r.line, r.err))
		c.hasStopped = len(c.failures) == restore.BadLinesMax || exitCode(r.err) != exitRefused || isTransient(r.err)
	}
}
