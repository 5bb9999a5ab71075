package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newOpenTokenCmd(con *console) *cobra.Command {
	var (
		r   clusterFlags
		req admin.OpenTokenRequest
		ttl time.Duration
	)
	cmd := &cobra.Command{
		Use:   "open-token [SESSION]",
		Short: "Make a token with which one client may open one session",
		Long: "Prints a token that a client passes as its credentials. The token opens the session SESSION (default: a\n" +
			"random id) once, until it expires. Nodes accept such tokens whatever --auth says. A back end makes\n" +
			"them with the admin API, for users that have logged in.",
		Example: "  baton open-token cart-7 --identity ada\n  baton open-token --ttl 1m --json",
		Args:    cobra.MaximumNArgs(1),
	}
	r.addFlags(cmd)
	cmd.Flags().DurationVar(&ttl, "ttl", admin.OpenTokenLife, "how long it can be used, 1s to 24h")
	cmd.Flags().
		Var((*nonEmpty)(&req.Identity), "identity", "the user that gets the token, for example ada: handlers and session show have it")
	cmd.Flags().
		Var((*nonEmpty)(&req.Permission), "permission", "the most that its client may do: listen, call, close or internal; with listen or call it only joins the session")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if ttl < time.Second || ttl > admin.OpenTokenLifeMax {
			return usageError{fmt.Errorf("--ttl must be 1s to %v", admin.OpenTokenLifeMax), "baton open-token"}
		}
		req.LifeUS = ttl.Microseconds()
		if len(args) > 0 {
			req.Session = args[0]
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			t, err := a.CreateOpenToken(ctx, req)
			if err != nil {
				return err
			}
			con.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
			con.logf("it opens session %s, once, within %v", t.Session, ttl)
			return nil
		})
	})
	return cmd
}
