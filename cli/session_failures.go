package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

func newSessionRetryCmd(con *console) *cobra.Command {
	c := &failureCommand{con: con, resolve: (*admin.Client).RetryFailures}
	return c.bind(&cobra.Command{
		Use:   "retry [ID]",
		Short: "Run failed work again",
		Long: "Runs the failed work of a session now. Work that fails again stays listed, and most of it is also retried by itself.\n\n" +
			"The command does not wait for the attempt of a task, or for an app.",
		Example: "  baton session retry order:7\n  baton session retry --all --prefix order: --handler charge",
	})
}

func newSessionDiscardCmd(con *console) *cobra.Command {
	c := &failureCommand{con: con, resolve: (*admin.Client).DiscardFailures, discards: true}
	cmd := c.bind(&cobra.Command{
		Use:   "discard [ID]",
		Short: "Give up failed work without running it again",
		Long: "Deletes a failing alarm or the result of a task. A message returns to its sender, a member leaves without the hook,\n" +
			"and a session whose expiry hook fails is deleted.\n\n" +
			"A held task ends, and its result handler gets the error task_held. Nothing undoes its finished steps, unless that handler does.",
		Example: "  baton session discard order:7 --failure 5f0c2a91d37b8e46\n" +
			"  baton session discard --all --prefix feed: --handler poll --recurring",
	})
	cmd.Flags().BoolVar(&c.req.Recurring, "recurring", false, "also end recurring alarms, instead of only their failed occurrence")
	cmd.Flags().BoolVar(&c.isConfirmed, "yes", false, "with --all: discard the work, instead of counting it")
	return cmd
}

// failureCommand is a command that resolves the failed work of one session, or of all.
type failureCommand struct {
	clusterFlags
	con     *console
	resolve func(*admin.Client, context.Context, admin.FailureRequest) ([]admin.FailureOutcome, error)

	discards bool

	all, isConfirmed bool
	prefix           string
	req              admin.FailureRequest // without an id
	resolved, left   int                  // numbers of failures
}

func (c *failureCommand) bind(cmd *cobra.Command) *cobra.Command {
	c.addFlags(cmd)
	cmd.Args = cobra.MaximumNArgs(1)
	cmd.Flags().StringVar(&c.req.Failure, "failure", "", "only the failure with this id, as baton session show prints it")
	cmd.Flags().Var((*nonEmpty)(&c.req.Handler), "handler", "only the work of this handler, as baton session list --failures prints it")
	cmd.Flags().BoolVar(&c.all, "all", false, "the failures of all sessions, instead of one session's")
	cmd.Flags().Var((*nonEmpty)(&c.prefix), "prefix", "with --all, only ids that begin with this")
	cmd.RunE = c.con.wrapRun(func(ctx context.Context, args []string) error {
		if c.all == (len(args) == 1) || c.all && c.req.Failure != "" || !c.all && c.prefix != "" {
			return usageError{
				errors.New("give either a session's id, perhaps with --failure, or --all, perhaps with --prefix"),
				cmd.CommandPath(),
			}
		}
		return c.run(ctx, args)
	})
	return cmd
}

func (c *failureCommand) run(ctx context.Context, ids []string) error {
	a, err := c.dialAdmin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	switch {
	case !c.all:
		err = c.resolveSession(ctx, a, ids[0])
	case c.discards && !c.isConfirmed:
		err = c.refuseWithCounts(ctx, a)
	default:
		err = c.resolveAll(ctx, a)
	}
	switch {
	case err != nil:
		return err
	case c.left > 0:
		return fmt.Errorf("%d of %d failures are still kept", c.left, c.left+c.resolved)
	case c.resolved == 0:
		c.con.logf("there is no failed work")
	}
	return nil
}

func (c *failureCommand) eachSession(ctx context.Context, a *admin.Client) iter.Seq2[admin.SessionInfo, error] {
	return eachSession(ctx, a, c.timeout, admin.SessionFilter{Failures: true, Prefix: c.prefix, Handler: c.req.Handler})
}

// refuseWithCounts returns the error that says what a discard of all would end, or nil if there is nothing.
func (c *failureCommand) refuseWithCounts(ctx context.Context, a *admin.Client) error {
	counts := map[string]int{}
	for s, err := range c.eachSession(ctx, a) {
		if err != nil {
			return err
		}
		others := s.FailedWork
		for _, g := range s.Failures {
			counts[c.describeDiscard(s.ID, g.Oldest)] += g.Count
			others -= g.Count
		}
		if others > 0 && c.req.Handler == "" {
			counts["of further handlers"] += others
		}
	}
	if len(counts) == 0 {
		return nil
	}
	var items []string
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		items = append(items, fmt.Sprint(counts[what], " ", what))
	}
	return usageError{
		fmt.Errorf("this would discard %s. Add --yes to do that, or select with --prefix and --handler", strings.Join(items, "; ")),
		"baton session discard",
	}
}

// describeDiscard names a failure by its session's type and its handler, and says what a discard does to it.
func (c *failureCommand) describeDiscard(session string, f admin.FailureInfo) string {
	what := fmt.Sprintf("%s %q", formatFailureKind(f), f.Handler)
	if typ, _, hasType := strings.Cut(session, ":"); hasType {
		what += fmt.Sprintf(" of %q", typ+":")
	}
	switch {
	case f.Recurring && c.req.Recurring:
		return what + ": it ends for good"
	case f.Recurring:
		return what + ": only this occurrence ends; see --recurring"
	case f.Kind == admin.FailureOfHeldTask:
		return what + ": its result handler gets task_held"
	case f.From != "":
		return what + ": it returns to its sender"
	case f.Kind == admin.FailureOfHook && f.Handler == "expiry":
		return what + ": its session is deleted"
	}
	return what + ": it never takes effect"
}

func formatFailureKind(f admin.FailureInfo) string {
	if f.Kind == admin.FailureOfHeldTask {
		return "task"
	}
	return f.Kind
}

// failureRows returns the rows of "session list --failures" for one session.
func failureRows(s admin.SessionInfo) (rows [][]string) {
	for _, g := range s.Failures {
		f := g.Oldest
		problem := fmt.Sprintf("%s %q", f.Code, f.Message)
		rows = append(rows, []string{s.Cell, s.ID, formatFailureKind(f), f.Handler, formatInt(g.Count), problem})
	}
	return rows
}

// resolveAll continues after the error of a session, so that one session cannot block the others.
func (c *failureCommand) resolveAll(ctx context.Context, a *admin.Client) error {
	for s, err := range c.eachSession(ctx, a) {
		if err != nil {
			return err
		}
		switch err := c.resolveSession(ctx, a, s.ID); {
		case err == nil, baton.CodeOf(err) == baton.CodeSessionClosed, baton.CodeOf(err) == baton.CodeSessionExpired:
		case ctx.Err() != nil:
			return err
		default:
			c.left += s.FailedWork
			c.con.logf("session %q: %v", s.ID, err)
		}
	}
	return nil
}

func (c *failureCommand) resolveSession(ctx context.Context, a *admin.Client, id string) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	req := c.req
	req.ID = id
	outcomes, err := c.resolve(a, ctx, req)
	for _, o := range outcomes {
		if o.Outcome == admin.OutcomeFailed {
			c.left++
		} else {
			c.resolved++
		}
		c.con.print(o, func(w io.Writer) {
			fmt.Fprintf(w, "%s, %s: %s\n", id, formatFailure(o.Failure), formatFailureOutcome(o))
		})
	}
	return err
}

func formatFailureOutcome(o admin.FailureOutcome) string {
	switch o.Outcome {
	case admin.OutcomeFailed:
		return fmt.Sprintf("%s: %q", o.Outcome, o.Error)
	case admin.OutcomeScheduled:
		return o.Outcome + "; `baton session show` tells whether it stays listed"
	case admin.OutcomeEnded:
		return o.Outcome + "; its result handler gets task_held"
	}
	return o.Outcome
}

// formatFailure quotes the names, because clients may choose them.
func formatFailure(f admin.FailureInfo) string {
	switch f.Kind {
	case admin.FailureOfResult:
		return fmt.Sprintf("failure %s, result of task %q, key %q", f.ID, f.Name, f.Key)
	case admin.FailureOfHeldTask:
		return fmt.Sprintf("failure %s, held task %q, key %q", f.ID, f.Name, f.Key)
	case admin.FailureOfHook:
		if f.Key != "" {
			return fmt.Sprintf("failure %s, %s hook of %q", f.ID, f.Name, f.Key)
		}
		return fmt.Sprintf("failure %s, %s hook", f.ID, f.Name)
	case admin.FailureOfMessage:
		if f.From != "" {
			return fmt.Sprintf("failure %s, message %q from %q", f.ID, f.Name, f.From)
		}
		return fmt.Sprintf("failure %s, message %q to %q", f.ID, f.Name, f.To)
	}
	return fmt.Sprintf("failure %s, alarm %q", f.ID, f.Name)
}
