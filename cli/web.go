package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newWebCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "web",
		Short:   "Show the settings that web pages need to connect to the cluster",
		Example: "  baton web hashes",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newWebHashesCmd(con))
	return cmd
}

func newWebHashesCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:   "hashes",
		Short: "List the hashes of the cluster's web certificates for development",
		Long: "Nodes without --web-cert show browsers a certificate that all of them derive from the cluster's key ring.\n" +
			"A page names it by its hash: open(nodes, {hashes}). The list has this week's and the next week's.\n" +
			"A page that connects to http:// addresses fetches them from the node by itself.",
		Example: "  baton web hashes --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.WebHashes, error) {
		return a.WebHashes(ctx)
	}, func(con *console, web admin.WebHashes) {
		con.print(web, func(w io.Writer) { fmt.Fprintln(w, strings.Join(web.Hashes, "\n")) })
	})
}
