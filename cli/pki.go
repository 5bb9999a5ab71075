package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/pki"
)

func newPkiCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "pki",
		Short:   "The cluster's own CA and node certificates",
		Example: "  baton pki init ./pki && baton pki issue ./pki --name n1 --host 127.0.0.1",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newPkiInitCmd(con), newPkiIssueCmd(con), newPkiRenewCmd(con), newPkiReplaceCmd(con), newPkiShowCmd(con))
	return cmd
}

func newPkiInitCmd(con *console) *cobra.Command {
	return &cobra.Command{
		Use:     "init DIR",
		Short:   "Make the CA, the cluster key and the operator's certificate; never overwrites",
		Example: "  baton pki init ./pki",
		Args:    cobra.ExactArgs(1),
		RunE: con.wrapRun(func(_ context.Context, args []string) error {
			if err := pki.Init(args[0]); err != nil {
				return localError{err}
			}
			return printCerts(con, args[0])
		}),
	}
}

func newPkiIssueCmd(con *console) *cobra.Command {
	var name, out string
	var hosts []string
	cmd := &cobra.Command{
		Use:     "issue DIR --name NODE --host H[,…]",
		Short:   "Issue a node's certificate",
		Example: "  baton pki issue ./pki --name n1 --host 10.0.0.1,n1.example.com\n  baton pki issue ./pki --name n2 --out ./pki-n2",
		Args:    cobra.ExactArgs(1),
		RunE: con.wrapRun(func(_ context.Context, args []string) error {
			if name == "" {
				return usageError{fmt.Errorf("--name is required"), "baton pki issue"}
			}
			if out != "" {
				if err := pki.IssueInto(args[0], out, name, hosts); err != nil {
					return localError{err}
				}
				return printCerts(con, out)
			}
			if err := pki.Issue(args[0], name, hosts); err != nil {
				return localError{err}
			}
			return printCerts(con, args[0])
		}),
	}
	cmd.Flags().StringVar(&name, "name", "", "the node's name; admin, without --host, for the operator's certificate")
	cmd.Flags().
		StringVar(&out, "out", "", "leave DIR unchanged, and write all files for the node's machine to this directory, replacing earlier\nfiles: ca.crt, cluster.key, and new certificates for the node and for an operator")
	cmd.Flags().StringSliceVar(&hosts, "host", nil, "host names and IP addresses that the node is reached at")
	return cmd
}

func newPkiRenewCmd(con *console) *cobra.Command {
	var names []string
	cmd := &cobra.Command{
		Use:   "renew DIR",
		Short: "Renew certificates before they expire",
		Long: "Issues new certificates for the same keys, names and hosts, where the authority's key is. Only the\n" +
			".crt files change. Copy a node's over the old one on its host: the node starts to use it within a minute,\n" +
			"without a restart. The operator's, admin.crt, is renewed too.",
		Example: "  baton pki renew ./pki\n  baton pki renew ./pki --name n1,admin",
		Args:    cobra.ExactArgs(1),
		RunE: con.wrapRun(func(_ context.Context, args []string) error {
			if err := pki.Renew(args[0], names...); err != nil {
				return localError{err}
			}
			return printCerts(con, args[0])
		}),
	}
	cmd.Flags().StringSliceVar(&names, "name", nil, "renew only these certificates; admin is the operator's (default: all)")
	return cmd
}

func newPkiReplaceCmd(con *console) *cobra.Command {
	var finish bool
	cmd := &cobra.Command{
		Use:   "replace DIR",
		Short: "Replace the CA and the cluster key of a running cluster",
		Long: "This is for certificates that you issue yourself. In a cluster that began with --init, use baton lock-out.\n" +
			"Makes a new CA, which signs from now on, and a new cluster key. Until --finish, nodes that were started with\n" +
			"the new ca.crt and cluster.key accept the former ones, too. The order, in which no session is interrupted:\n" +
			"  1. baton pki replace DIR; copy ca.crt to all nodes, clients and operators, and cluster.key to the nodes;\n" +
			"     restart them in turn\n" +
			"  2. baton pki renew DIR; copy each node's .crt file to its host, and admin.crt to the operators\n" +
			"  3. baton pki replace DIR --finish; copy ca.crt to all of them again, and restart them as before\n" +
			"To exclude a stolen key, remove its .crt and .key from DIR before step 2, and issue new ones.",
		Example: "  baton pki replace ./pki\n  baton pki replace ./pki --finish",
		Args:    cobra.ExactArgs(1),
		RunE: con.wrapRun(func(_ context.Context, args []string) error {
			step := pki.Replace
			if finish {
				step = pki.Finish
			}
			if err := step(args[0]); err != nil {
				return localError{err}
			}
			return printCerts(con, args[0])
		}),
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "drop the former CA and cluster key")
	return cmd
}

func newPkiShowCmd(con *console) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:     "show [DIR]",
		Short:   "List the certificates of a directory",
		Example: "  baton pki show ./pki --json",
		Args:    cobra.MaximumNArgs(1),
		RunE: con.wrapRun(func(_ context.Context, args []string) error {
			if len(args) == 1 {
				dir = args[0]
			}
			return printCerts(con, dir)
		}),
	}
	cmd.Flags().StringVar(&dir, "pki", defaultPKI, "the directory, where no DIR is given")
	return cmd
}

type certsJSON struct {
	Dir          string         `json:"dir"`
	Certificates []pki.CertInfo `json:"certificates"`
}

func printCerts(con *console, dir string) error {
	certs, err := pki.Show(dir)
	if err != nil {
		return localError{err}
	}
	con.print(certsJSON{dir, nonNil(certs)}, func(w io.Writer) {
		var rows [][]string
		for _, c := range certs {
			rows = append(
				rows,
				[]string{c.Name, string(c.Role), strings.Join(c.Hosts, ","), c.NotAfter.Format(time.DateOnly), c.Fingerprint, c.ID},
			)
		}
		printTable(w, "NAME ROLE HOSTS NOT_AFTER FINGERPRINT ID", rows)
		for _, c := range certs {
			if c.Problem != "" {
				fmt.Fprintf(w, "%s cannot be used: %s\n", c.Name, c.Problem)
			}
			switch {
			case c.Former && c.Role == pki.RoleCA:
				fmt.Fprintf(w, "the CA is being replaced: nodes accept the former one, too, until `baton pki replace %s --finish`\n", dir)
			case c.Former:
				fmt.Fprintf(w, "%s was issued by the former CA: renew it\n", c.Name)
			}
		}
	})
	return nil
}
