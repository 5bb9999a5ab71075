package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newTokenCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "token",
		Short:   "Credentials of backends, apps, the dashboard, clients, new nodes and operators",
		Example: "  baton token create shop --prefix cart: > token\n  baton token list",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newTokenCreateCmd(con), newTokenListCmd(con), newTokenRevokeCmd(con))
	return cmd
}

// tokenKind selects one of the cluster's lists of credentials. The same name may occur in several. It implements pflag.Value.
type tokenKind string

const (
	kindAPI      tokenKind = "api"
	kindJoin     tokenKind = "join"
	kindOperator tokenKind = "operator"
)

const tokenKindHelp = "api (the roles backend, app and dashboard), join, or operator (the roles read-only, backup and admin)"

func (k *tokenKind) String() string { return string(*k) }
func (*tokenKind) Type() string     { return "string" }

func (k *tokenKind) Set(text string) error {
	*k = tokenKind(text)
	if *k != kindAPI && *k != kindJoin && *k != kindOperator {
		return errors.New("want api, join or operator")
	}
	return nil
}

func newTokenListCmd(con *console) *cobra.Command {
	kind := kindAPI
	cmd := bindAdminCall(con, &cobra.Command{
		Use:     "list",
		Short:   "List the credentials of one kind, without their secrets",
		Long:    "Lists the valid API tokens, the join tokens that are pending or have ended in the last day, or the operators.",
		Example: "  baton token list --json\n  baton token list --kind operator",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (any, error) {
		switch kind {
		case kindJoin:
			return a.JoinTokens(ctx)
		case kindOperator:
			return a.Operators(ctx)
		}
		return a.APITokens(ctx)
	}, printTokenResponse)
	cmd.Flags().Var(&kind, "kind", tokenKindHelp)
	return cmd
}

func newTokenRevokeCmd(con *console) *cobra.Command {
	kind := kindAPI
	var force bool
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "revoke NAME|ID",
		Short: "Revoke a credential at once",
		Long: "Name an API token by its name; the streams and connections that use it end. Name a join token by its id.\n" +
			"An operator's name revokes all credentials of that operator, and an id revokes one. The tokens and credentials\n" +
			"that the operator has made stay valid.",
		Example: "  baton token revoke shop\n  baton token revoke --kind operator ada",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (any, error) {
		switch {
		case kind == kindOperator && force:
			return a.RevokeUnknownOperator(ctx, args[0])
		case kind == kindOperator:
			return a.RevokeOperator(ctx, args[0])
		case force:
			return nil, usageError{errors.New("--force needs --kind operator"), "baton token revoke"}
		case kind == kindJoin:
			return a.RevokeJoinToken(ctx, args[0])
		}
		return a.RevokeAPIToken(ctx, args[0])
	}, printTokenResponse)
	f := cmd.Flags()
	f.Var(&kind, "kind", tokenKindHelp)
	f.BoolVar(&force, "force", false, "revoke an operator's id that the cluster has no record of, as of an admin.crt from baton pki")
	return cmd
}

// printTokenResponse prints the result of "token list" or "token revoke".
func printTokenResponse(con *console, response any) {
	switch r := response.(type) {
	case []admin.APITokenInfo:
		printAPITokens(con, r)
	case []admin.JoinTokenInfo:
		printJoinTokens(con, r)
	case []admin.OperatorInfo:
		printOperators(con, r)
	case admin.JoinTokenInfo:
		printJoinTokens(con, []admin.JoinTokenInfo{r})
	case admin.OperatorChange:
		printOperatorChange(con, r)
	case admin.APITokenChange:
		con.print(r, func(w io.Writer) { fmt.Fprintf(w, "token %s is revoked\n", r.Name) })
		if nodes := strings.Join(r.Unreachable, ", "); nodes != "" {
			con.logf("not confirmed by %s: a node refuses the token as soon as it reaches the cluster again", nodes)
		}
	}
}

// printAPITokens prints a table, or with --json one object per line.
func printAPITokens(con *console, list []admin.APITokenInfo) {
	head := "NAME ROLE SESSIONS PERMISSION LIMITS GOOD-FOR MADE BY"
	hasLogins := slices.ContainsFunc(list, func(t admin.APITokenInfo) bool { return t.Usage.Logins != admin.LoginCounts{} })
	if hasLogins {
		head += " " + loginCountColumns
	}
	printList(con, list, printTable, head, func(t admin.APITokenInfo) []string {
		left := ""
		if t.ExpiresInUS != 0 {
			left = formatDays(t.ExpiresInUS)
		}
		row := []string{
			t.Name,
			t.Role,
			t.Prefix + "*",
			t.Permission,
			formatTokenLimits(t),
			left,
			t.At.Local().Format(time.DateTime),
			t.By,
		}
		if hasLogins {
			row = append(row, formatLoginCounts(t.Usage.Logins)...)
		}
		return row
	})
	if len(list) > 0 && list[0].MissingIn != "" {
		con.logf("no response from %s: the counts lack that part", list[0].MissingIn)
	}
}

// formatTokenLimits returns a token's limits, with its use of them.
func formatTokenLimits(t admin.APITokenInfo) string {
	l := t.Limits
	var parts []string
	if l.Sessions > 0 {
		parts = append(parts, fmt.Sprintf("%d of %d sessions", t.Usage.Sessions.Used, l.Sessions))
	}
	if l.Bytes > 0 {
		parts = append(parts, formatSize(t.Usage.Bytes.Used)+" of "+formatSize(l.Bytes))
	}
	if l.Rate > 0 {
		parts = append(parts, formatSize(l.Rate)+"/s")
	}
	return strings.Join(parts, ", ")
}
