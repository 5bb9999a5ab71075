package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

func newSessionRetryCmd(con *console) *cobra.Command {
	return bindFailureCommand(con, &cobra.Command{
		Use:   "retry [ID]",
		Short: "Run failed work again",
		Long: "Runs the failed work of a session now. Work that fails again stays listed, and most of it is also retried by itself.\n\n" +
			"The command does not wait for the attempt of a task, or for an app.",
		Example: "  baton session retry order:7\n  baton session retry --all --prefix order:",
	}, (*admin.Client).RetryFailures)
}

func newSessionDiscardCmd(con *console) *cobra.Command {
	return bindFailureCommand(con, &cobra.Command{
		Use:   "discard [ID]",
		Short: "Give up failed work without running it again",
		Long: "Deletes a failing alarm or the result of a task. A message returns to its sender, a member leaves without the hook,\n" +
			"and a session whose expiry hook fails is deleted.\n\n" +
			"A held task ends, and its result handler gets the error task_held. Nothing undoes its finished steps, unless that handler does.",
		Example: "  baton session discard order:7 --failure 5f0c2a91d37b8e46",
	}, (*admin.Client).DiscardFailures)
}

// failureCommand is a command that resolves the failed work of one session, or of all.
type failureCommand struct {
	clusterFlags
	con     *console
	resolve func(*admin.Client, context.Context, admin.FailureRequest) ([]admin.FailureOutcome, error)

	all             bool
	prefix, failure string
	resolved, left  int // numbers of failures
}

func bindFailureCommand(
	con *console,
	cmd *cobra.Command,
	resolve func(*admin.Client, context.Context, admin.FailureRequest) ([]admin.FailureOutcome, error),
) *cobra.Command {
	c := &failureCommand{con: con, resolve: resolve}
	c.addFlags(cmd)
	cmd.Args = cobra.MaximumNArgs(1)
	cmd.Flags().StringVar(&c.failure, "failure", "", "only the failure with this id, as baton session show prints it")
	cmd.Flags().BoolVar(&c.all, "all", false, "the failures of all sessions, instead of one session's")
	cmd.Flags().Var((*nonEmpty)(&c.prefix), "prefix", "with --all, only ids that begin with this")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if c.all == (len(args) == 1) || c.all && c.failure != "" || !c.all && c.prefix != "" {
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
	if c.all {
		err = c.resolveAll(ctx, a)
	} else {
		err = c.resolveSession(ctx, a, ids[0])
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

// resolveAll continues after the error of a session, so that one session cannot block the others.
func (c *failureCommand) resolveAll(ctx context.Context, a *admin.Client) error {
	for s, err := range eachSession(ctx, a, c.timeout, admin.SessionFilter{Failures: true, Prefix: c.prefix}) {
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
	outcomes, err := c.resolve(a, ctx, admin.FailureRequest{ID: id, Failure: c.failure})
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
