package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newTokenCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "token",
		Short:   "API tokens of back ends, apps and the dashboard",
		Example: "  baton token create shop --prefix cart: > token\n  baton token list",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newTokenCreateCmd(con), newTokenListCmd(con), newTokenRevokeCmd(con))
	return cmd
}

// createdAPITokenJSON is an API token with its text, which is shown only once.
type createdAPITokenJSON struct {
	admin.APITokenInfo
	Token string `json:"token"`
}

func newTokenCreateCmd(con *console) *cobra.Command {
	var req admin.APITokenRequest
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "create NAME",
		Short: "Create a token for a back end, an app or the dashboard",
		Long: "Prints a bearer token. A back end uses sessions with it through the HTTP API; an app runs their handlers;\n" +
			"a team views the dashboard at /dashboard/ on the HTTP port of any node.\n" +
			"The cluster stores only its hash. To rotate a token, create another, deploy it, and revoke the first.",
		Example: "  baton token create shop --prefix cart: > token\n  baton token create carts --role app --prefix cart:\n  baton token create team --role dashboard --ttl 720h",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (createdAPITokenJSON, error) {
		req.Name = args[0]
		text, info, err := a.CreateAPIToken(ctx, req)
		return createdAPITokenJSON{info, text}, err
	}, func(con *console, t createdAPITokenJSON) {
		con.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
		con.logf("token %s was created; it is not shown again", t.Name)
		if t.MissingIn != "" {
			con.logf("not confirmed by %s: a cell accepts the token as soon as it reaches the others again", t.MissingIn)
		}
	})
	req.Role = admin.RoleBackend
	cmd.Flags().Var((*nonEmpty)(&req.Role), "role", "backend, app or dashboard")
	cmd.Flags().Var((*nonEmpty)(&req.Prefix), "prefix", "cover only the sessions whose ids begin with this text (default: all)")
	cmd.Flags().Var((*nonEmpty)(&req.Permission), "permission", "of a back end: listen, call, close or internal (default: internal)")
	cmd.Flags().
		Uint64Var(&req.Limits.Sessions, "sessions", 0, "of a back end or an app: how many sessions it may have opened at a time (0: no limit)")
	cmd.Flags().
		Var((*sizeFlag)(&req.Limits.Bytes), "bytes", "of a back end or an app: how much these sessions may hold, such as 10GiB (0: no limit)")
	cmd.Flags().
		Var((*sizeFlag)(&req.Limits.Rate), "rate", "of a back end: the work that it may cause at a node in a second, as for the setting user-rate (0: no limit)")
	cmd.Flags().DurationVar(&req.Life, "ttl", 0, "how long it is valid, at least 1s (default: until it is revoked)")
	return cmd
}

func newTokenListCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "list",
		Short:   "List the valid tokens, without their texts",
		Example: "  baton token list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) ([]admin.APITokenInfo, error) {
		return a.APITokens(ctx)
	}, printAPITokens)
}

func newTokenRevokeCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "revoke NAME",
		Short:   "Revoke a token, and end the streams and connections that use it",
		Example: "  baton token revoke shop",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (admin.APITokenChange, error) {
		return a.RevokeAPIToken(ctx, args[0])
	}, func(con *console, c admin.APITokenChange) {
		con.print(c, func(w io.Writer) { fmt.Fprintf(w, "token %s is revoked\n", c.Name) })
		if len(c.Unreachable) > 0 {
			con.logf(
				"not confirmed by %s: a node refuses the token as soon as it reaches the cluster again",
				strings.Join(c.Unreachable, ", "),
			)
		}
	})
}

// printAPITokens prints a table, or with --json one object per line.
func printAPITokens(con *console, list []admin.APITokenInfo) {
	printList(con, list, printTable, "NAME ROLE SESSIONS PERMISSION LIMITS GOOD-FOR MADE BY", func(t admin.APITokenInfo) []string {
		left := ""
		if t.ExpiresInUS != 0 {
			left = formatDays(t.ExpiresInUS)
		}
		return []string{
			t.Name,
			t.Role,
			t.Prefix + "*",
			t.Permission,
			formatTokenLimits(t.Limits),
			left,
			t.At.Local().Format(time.DateTime),
			t.By,
		}
	})
}

func formatTokenLimits(l admin.TokenLimits) string {
	var parts []string
	if l.Sessions > 0 {
		parts = append(parts, fmt.Sprint(l.Sessions, " sessions"))
	}
	if l.Bytes > 0 {
		parts = append(parts, formatSize(l.Bytes))
	}
	if l.Rate > 0 {
		parts = append(parts, formatSize(l.Rate)+"/s")
	}
	return strings.Join(parts, ", ")
}
