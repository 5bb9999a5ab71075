package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/pki"
)

func newOperatorCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "operator",
		Short:   "Credentials of operators, with names and roles",
		Example: "  baton operator create ada --role admin\n  baton operator list",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newOperatorCreateCmd(con), newOperatorListCmd(con), newOperatorRevokeCmd(con))
	return cmd
}

func newOperatorCreateCmd(con *console) *cobra.Command {
	var req admin.OperatorRequest
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "create NAME",
		Short: "Create a credential for a person or a job",
		Long: "Writes a directory that its holder passes to other commands as --pki. Run it where ca.key is. The roles:\n" +
			"  read-only  sees the status, sessions' ids and the names of keys, but no values\n" +
			"  backup     also downloads backups, and changes nothing\n" +
			"  admin      may do everything\n" +
			"To renew a credential, create another with the same name.",
		Example: "  baton operator create ada --role admin\n  baton operator create nightly --role backup --ttl 8760h --out ./nightly",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (admin.OperatorChange, error) {
		req.Name, req.Out = args[0], cmp.Or(req.Out, args[0])
		return a.CreateOperator(ctx, req)
	}, func(con *console, c admin.OperatorChange) {
		printOperatorChange(con, c)
		con.logf("move the directory %s to its holder, who passes it as --pki; leave no copy on this machine", req.Out)
	})
	cmd.Flags().StringVar((*string)(&req.Role), "role", string(pki.RoleReadOnly), "read-only, backup or admin")
	cmd.Flags().
		DurationVar(&req.Life, "ttl", admin.OperatorLife, fmt.Sprintf("how long it is valid, 1s to %.0fh", pki.OperatorLifeMax.Hours()))
	cmd.Flags().StringVar(&req.Out, "out", "", "the directory to write (default: ./NAME)")
	return cmd
}

func newOperatorListCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "list",
		Short:   "List the credentials of operators",
		Example: "  baton operator list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) ([]admin.OperatorInfo, error) {
		return a.Operators(ctx)
	}, func(con *console, list []admin.OperatorInfo) {
		if !con.global.json {
			printOperators(con.Stdout, list)
			return
		}
		for _, o := range list {
			con.printJSON(o)
		}
	})
}

func newOperatorRevokeCmd(con *console) *cobra.Command {
	var force bool
	cmd := bindAdminCall(con, &cobra.Command{
		Use:     "revoke NAME|ID",
		Short:   "Revoke all credentials of an operator, or one",
		Long:    "Revokes credentials at once. The tokens and credentials that were made with them stay valid.",
		Example: "  baton operator revoke ada",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (admin.OperatorChange, error) {
		if force {
			return a.RevokeUnknownOperator(ctx, args[0])
		}
		return a.RevokeOperator(ctx, args[0])
	}, printOperatorChange)
	cmd.Flags().
		BoolVar(&force, "force", false, "revoke an id that the cluster has no record of, such as that of an admin.crt from baton pki")
	return cmd
}

func printOperatorChange(con *console, c admin.OperatorChange) {
	con.print(c, func(w io.Writer) { printOperators(w, c.Credentials) })
	if len(c.Unreachable) > 0 {
		con.logf(
			"not confirmed by %s: a node applies the change as soon as it reaches the cluster again",
			strings.Join(c.Unreachable, ", "),
		)
	}
}

func printOperators(w io.Writer, list []admin.OperatorInfo) {
	var rows [][]string
	for _, o := range list {
		expires := ""
		if !o.Expires.IsZero() {
			expires = o.Expires.Local().Format(time.DateTime)
		}
		rows = append(rows, []string{o.Name, string(o.Role), o.State, expires, o.By, o.ID})
	}
	printTable(w, "NAME ROLE STATE EXPIRES BY ID", rows)
}
