package cli

import (
	"context"
	"fmt"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// deadLettersCommand lists dead letters, and may resolve each.
type deadLettersCommand struct {
	clusterFlags
	con *console

	retry, discard bool
	prefix, id     string
	found, left    int
}

func newDeadLettersCmd(con *console) *cobra.Command {
	c := &deadLettersCommand{con: con}
	cmd := &cobra.Command{
		Use:   "dead-letters",
		Short: "List, send again or discard the messages that cannot return, and the tasks of deleted sessions",
		Long: "A dead letter is a message that has had no effect, and whose sender has ended or keeps too many returned messages.\n" +
			"A task that had begun when its session was deleted is listed too, with its idempotency key. It can only be discarded.",
		Example: "  baton session dead-letters\n  baton session dead-letters --prefix archive: --retry",
		Args:    cobra.NoArgs,
		RunE:    con.wrapRun(c.run),
	}
	c.addFlags(cmd)
	cmd.Flags().Var((*nonEmpty)(&c.prefix), "prefix", "only messages to ids that begin with this")
	cmd.Flags().Var((*nonEmpty)(&c.id), "failure", "only the message with this id")
	cmd.Flags().BoolVar(&c.retry, "retry", false, "send them again, to the sessions that have their receivers' ids now")
	cmd.Flags().BoolVar(&c.discard, "discard", false, "delete them")
	cmd.MarkFlagsMutuallyExclusive("retry", "discard")
	return cmd
}

func (c *deadLettersCommand) run(ctx context.Context, _ []string) error {
	a, err := c.dialAdmin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	for letter, err := range eachDeadLetter(ctx, a, c.timeout) {
		if err != nil {
			return err
		}
		if strings.HasPrefix(letter.To, c.prefix) && (c.id == "" || c.id == letter.ID) {
			c.handle(ctx, a, letter)
		}
	}
	if c.left > 0 {
		return fmt.Errorf("%d of %d dead letters are still kept", c.left, c.found)
	}
	if c.found == 0 {
		c.con.logf("there are no such dead letters")
	}
	return nil
}

func (c *deadLettersCommand) handle(ctx context.Context, a *admin.Client, letter admin.DeadLetter) {
	c.found++
	outcome := letter.Code
	isTask := letter.IdempotencyKey != ""
	if c.retry && isTask {
		outcome = "kept: a task cannot run without its session"
	} else if c.retry || c.discard {
		ctx, cancel := context.WithTimeout(ctx, c.timeout)
		defer cancel()
		switch err := a.ResolveDeadLetter(ctx, admin.DeadLetterRequest{ID: letter.ID, Discard: c.discard}); {
		case err != nil:
			c.left++
			outcome = err.Error()
		case c.retry:
			outcome = "sent again"
		default:
			outcome = admin.OutcomeDiscarded
		}
	}
	c.con.print(letter, func(w io.Writer) {
		if isTask {
			fmt.Fprintf(w, "failure %s, task %q of %q, idempotency key %s: %s\n",
				letter.ID, letter.Method, letter.From, letter.IdempotencyKey, outcome)
			return
		}
		fmt.Fprintf(w, "failure %s, message %q from %q to %q: %s\n", letter.ID, letter.Method, letter.From, letter.To, outcome)
	})
}

// eachDeadLetter yields all dead letters, or at last an error. The timeout applies to each page.
func eachDeadLetter(ctx context.Context, a *admin.Client, timeout time.Duration) iter.Seq2[admin.DeadLetter, error] {
	return func(yield func(admin.DeadLetter, error) bool) {
		for filter, hasMore := (admin.DeadLetterFilter{}), true; hasMore; {
			timed, cancel := context.WithTimeout(ctx, timeout)
			page, err := a.DeadLetters(timed, filter)
			cancel()
			if err != nil {
				yield(admin.DeadLetter{}, err)
				return
			}
			for _, letter := range page {
				filter.After = letter.ID
				if !yield(letter, nil) {
					return
				}
			}
			hasMore = len(page) == admin.DeadLettersPage
		}
	}
}
