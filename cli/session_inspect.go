package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newSessionListCmd(con *console) *cobra.Command {
	var (
		r     clusterFlags
		f     admin.SessionFilter
		sizes bool
	)
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List sessions by id, or the largest types and sessions",
		Example: "  baton session list --owner n1 --limit 20 --json\n  baton session list --prefix cart- --limit 0\n" +
			"  baton session list --sizes",
		Args: cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().StringVar(&f.Owner, "owner", "", "only sessions that this node owns")
	cmd.Flags().BoolVar(&f.Failures, "failures", false, "list failed work, with its handler and error; see baton session retry")
	cmd.Flags().Var((*nonEmpty)(&f.Handler), "handler", "with --failures, only the work of the handler with this name")
	cmd.Flags().Var((*nonEmpty)(&f.Identity), "identity", "only sessions that count for this user, with the user's part as BYTES")
	cmd.Flags().StringVar(&f.Prefix, "prefix", "", "only ids that begin with this")
	cmd.Flags().StringVar(&f.After, "after", "", "only ids above this one: the last of a former listing")
	cmd.Flags().IntVar(&f.Limit, "limit", sessionsListed, "at most this many (0: all); with --sizes, 10 by default and at most 1000")
	cmd.Flags().BoolVar(&sizes, "sizes", false, "print the bytes and sessions of each type, and the largest sessions")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if f.Limit < 0 {
			return usageError{errors.New("--limit must not be negative"), "baton session list"}
		}
		if sizes && f.Limit == sessionsListed && !cmd.Flags().Changed("limit") {
			f.Limit = largestListed
		}
		if sizes && (f.Limit == 0 || f.Limit > largestListedMax) {
			return usageError{errors.New("with --sizes, --limit must be 1 to 1000"), "baton session list"}
		}
		a, err := r.dialAdmin(ctx)
		if err != nil {
			return err
		}
		defer a.Close()
		if sizes {
			return listSizes(ctx, con, a, r.timeout, f)
		}
		return listSessions(ctx, con, a, r.timeout, f)
	})
	return withCellFlag(cmd)
}

// sessionsListed is the default of --limit for "session list".
const sessionsListed = 100

// sessionsPage is the number of sessions in one request. It is small, because a node applies no entry while it reads a page.
const sessionsPage = 250

// eachSession yields the sessions that match f, by id, and ignores f.Limit. The timeout applies to each request. The
// iteration ends after an error.
func eachSession(ctx context.Context, a *admin.Client, timeout time.Duration, f admin.SessionFilter) iter.Seq2[admin.SessionInfo, error] {
	f.Limit = sessionsPage
	return func(yield func(admin.SessionInfo, error) bool) {
		for {
			request, cancel := context.WithTimeout(ctx, timeout)
			page, err := a.Sessions(request, f)
			cancel()
			if err != nil {
				yield(admin.SessionInfo{}, err)
				return
			}
			for _, s := range page {
				if !yield(s, nil) {
					return
				}
				f.After = s.ID
			}
			if len(page) < sessionsPage {
				return
			}
		}
	}
}

// listSessions prints the sessions that match f. If the limit cuts the list short, it prints the
// flag with which to continue.
func listSessions(ctx context.Context, con *console, a *admin.Client, timeout time.Duration, f admin.SessionFilter) error {
	var rows [][]string
	n, last, more := 0, "", false
	for s, err := range eachSession(ctx, a, timeout, f) {
		if err != nil {
			return err
		}
		if more = f.Limit > 0 && n == f.Limit; more {
			break
		}
		n, last = n+1, s.ID
		if con.global.json {
			con.printJSON(s)
			continue
		}
		if f.Failures {
			rows = append(rows, failureRows(s)...)
			continue
		}
		rows = append(rows, []string{
			s.Cell, s.ID, formatOwner(s, ""), formatInt(s.Epoch), formatInt(s.Attached),
			formatSeconds(s.ExpiresInS), formatSize(s.Bytes), cmp.Or(s.Identity, s.User),
		})
	}
	switch {
	case con.global.json:
	case f.Failures:
		printTableByCell(con.Stdout, "ID KIND HANDLER COUNT ERROR", rows)
	default:
		printTableByCell(con.Stdout, "ID OWNER EPOCH ATTACHED EXPIRES_IN BYTES OPENED_BY", rows)
	}
	if more {
		con.logf("there are more sessions: continue with --after %q, or list all with --limit 0", last)
	}
	return nil
}

// formatOwner returns the name of a session's owner, or lost if the session waits for one.
func formatOwner(s admin.SessionInfo, lost string) string {
	if s.Login {
		return "(login)"
	}
	if s.Asleep {
		return "(asleep)"
	}
	return cmp.Or(s.Owner, lost)
}

func formatSeconds(n int64) string {
	if n < 0 {
		return "never"
	}
	return (time.Duration(n) * time.Second).String()
}

// shownJSON is the output of "session show". For a session that has ended, it has the error in place of the SessionInfo.
type shownJSON struct {
	*admin.SessionInfo
	*errorJSON
	Changes []admin.OwnerChange `json:"changes"`
	Acts    []admin.OperatorAct `json:"acts"`
}

// sessionShow is the command "session show".
type sessionShow struct {
	con       *console
	cluster   clusterFlags
	allKeys   bool
	keyPrefix string
}

func newSessionShowCmd(con *console) *cobra.Command {
	c := sessionShow{con: con}
	cmd := &cobra.Command{
		Use:   "show ID",
		Short: "Show a session's clients, keys, pending work and owners, and what operators did to it",
		Long: "Prints names and sizes, but no values. The session's user does not notice. For a session that has ended, it\n" +
			"prints what operators did, and exits with 4.\n\n" +
			"--all-keys and --key-prefix need the role admin, and are recorded as a read.",
		Example: "  baton session show cart-7 --json\n  baton session show cart-7 --key-prefix item/",
		Args:    cobra.ExactArgs(1),
	}
	c.cluster.addFlags(cmd)
	cmd.Flags().BoolVar(&c.allKeys, "all-keys", false, fmt.Sprintf("list all keys, not only the first %d", admin.SessionKeysMax))
	cmd.Flags().StringVar(&c.keyPrefix, "key-prefix", "", "list all keys that begin with this, and no others")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		return c.cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return c.show(ctx, a, args[0]) })
	})
	return cmd
}

func (c *sessionShow) show(ctx context.Context, a *admin.Client, id string) error {
	history, err := a.Explain(ctx, id)
	if err != nil {
		return err
	}
	out := shownJSON{Changes: nonNil(history.Changes), Acts: nonNil(history.Acts)}
	s, err := a.Session(ctx, id)
	if err != nil {
		out.errorJSON = new(toErrorJSON(err, exitCode(err)))
		c.con.print(out, func(w io.Writer) { printOperatorActs(w, history) })
		return printedError{err}
	}
	if c.allKeys || c.keyPrefix != "" {
		if s.Contents.Keys, err = c.listKeys(ctx, a, id); err != nil {
			return err
		}
		s.Contents.KeyCount = len(s.Contents.Keys)
	}
	out.SessionInfo = &s
	c.con.print(out, func(w io.Writer) {
		printSessionText(w, s)
		fmt.Fprintln(w)
		printOwners(w, history.Changes)
		printOperatorActs(w, history)
	})
	return nil
}

// listKeys returns all keys of a session that begin with --key-prefix.
func (c *sessionShow) listKeys(ctx context.Context, a *admin.Client, id string) ([]admin.KeySize, error) {
	content, err := a.ReadSession(ctx, admin.ReadRequest{ID: id, Prefix: c.keyPrefix})
	keys := []admin.KeySize{}
	for _, k := range content.Keys {
		keys = append(keys, admin.KeySize{Key: k.Key, Bytes: k.Bytes})
	}
	return keys, err
}

func printSessionText(w io.Writer, s admin.SessionInfo) {
	fmt.Fprintf(w, "session %s\nowner %s (incarnation %d), epoch %d\nattached %d, ttl %s, expires in %s\n",
		s.ID, formatOwner(s, "none"), s.Incarnation, s.Epoch, s.Attached, formatSeconds(s.TTLS), formatSeconds(s.ExpiresInS))
	fmt.Fprintf(
		w,
		"%s, next seq %d, acknowledged %d, migration %d, state %s\n",
		formatSize(s.Bytes),
		s.NextSeq,
		s.AckedSeq,
		s.Migration,
		s.StateHash,
	)
	if s.Cell != "" {
		fmt.Fprintf(w, "in cell %s\n", s.Cell)
	}
	if s.User != "" {
		fmt.Fprintf(w, "login of  %s\n", quoteUnlessPrintable(s.User))
	}
	if !s.Deadline.IsZero() {
		fmt.Fprintf(w, "deadline  %s\n", s.Deadline.Format(time.RFC3339))
	}
	if s.Identity != "" {
		fmt.Fprintf(w, "opened by %s\n", quoteUnlessPrintable(s.Identity))
	}
	for i, c := range s.Clients {
		if i < len(s.ClientIdentities) && s.ClientIdentities[i] != "" {
			c += ", " + quoteUnlessPrintable(s.ClientIdentities[i])
		}
		fmt.Fprintf(w, "client %s\n", c)
	}
	if s.Contents != nil {
		printSessionContents(w, *s.Contents)
	}
}

// printSessionContents quotes the names, because clients may choose them.
func printSessionContents(w io.Writer, c admin.SessionContents) {
	for _, k := range c.Keys {
		fmt.Fprintf(w, "key %q, %s\n", k.Key, formatSize(uint64(k.Bytes)))
	}
	if more := c.KeyCount - len(c.Keys); more > 0 {
		fmt.Fprintf(w, "and %d more keys: --all-keys lists all\n", more)
	}
	for _, l := range c.Collections {
		fmt.Fprintf(w, "%s %q, items %d, %s\n", l.Kind, l.Name, l.Items, formatSize(l.Bytes))
	}
	for _, a := range c.Alarms {
		fmt.Fprintf(w, "alarm %q, due in %s", a.Name, formatDays(a.DueInUS))
		if a.EveryUS != 0 {
			fmt.Fprintf(w, ", every %s", formatMicros(a.EveryUS))
		}
		if a.User != "" {
			fmt.Fprintf(w, ", counts for %q", a.User)
		}
		fmt.Fprintf(w, ", failures %d\n", a.Failures)
	}
	for _, t := range c.Tasks {
		printTask(w, t)
	}
	for _, s := range c.Streams {
		fmt.Fprintf(w, "stream %q %s of %q, %s, ", s.Name, s.ID, s.Member, s.State)
		fmt.Fprintf(w, "taken %d, sent %d, backlog %d bytes\n", s.Taken, s.Sent, s.BacklogBytes)
	}
	for _, f := range c.Failures {
		fmt.Fprintf(w, "%s, since %s: %s %q", formatFailure(f), f.At.Format(time.RFC3339), f.Code, f.Message)
		if f.NeedsRetry {
			fmt.Fprint(w, "; it waits for you")
		}
		fmt.Fprintln(w)
	}
	if slices.ContainsFunc(c.Failures, func(f admin.FailureInfo) bool { return f.Kind != admin.FailureOfHeldTask }) {
		fmt.Fprintln(w, "`baton session retry` runs failed work again, and `baton session discard` deletes it")
	}
	if slices.ContainsFunc(c.Failures, func(f admin.FailureInfo) bool { return f.Kind == admin.FailureOfHeldTask }) {
		fmt.Fprintln(w, "a held task keeps its steps: "+
			"`baton session retry` tries it now, and `baton session discard` ends it")
	}
}

func printOwners(w io.Writer, changes []admin.OwnerChange) {
	var rows [][]string
	for _, c := range changes {
		rows = append(
			rows,
			[]string{
				formatInt(c.Epoch),
				c.From,
				c.Owner,
				formatInt(c.Incarnation),
				formatInt(c.Index),
				c.At.Format("15:04:05.000"),
				c.Reason,
				c.By,
				formatInt(c.Migration),
				formatMicros(c.PauseUS),
			},
		)
	}
	printTable(w, "EPOCH FROM OWNER INCARNATION INDEX AT REASON BY MIGRATION PAUSE", rows)
}

func printOperatorActs(w io.Writer, e admin.Explanation) {
	for _, c := range e.Acts {
		fmt.Fprintf(
			w,
			"%s: %s by %s, %d times, without the secret; last at %s\n",
			c.Act,
			quoteUnlessPrintable(cmp.Or(c.Detail, e.ID)),
			c.By,
			c.Times,
			c.At.Format(time.RFC3339),
		)
	}
}
