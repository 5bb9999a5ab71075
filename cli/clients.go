package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newClientsCmd(con *console) *cobra.Command {
	var (
		r            clusterFlags
		filter       admin.ClientFilter
		byConnection bool
		node         string
	)
	cmd := &cobra.Command{
		Use:     "clients",
		Short:   "List clients or their connections, and revoke their access",
		Long:    "Lists clients, listeners, apps, and the HTTP callers of the last minute.",
		Example: "  baton clients --identity ada\n  baton clients --connections --node n1\n  baton clients disconnect ada",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&filter.Session, "session", "", "only clients of this session")
	f.StringVar(&filter.Identity, "identity", "", "only clients of this user")
	f.IntVar(&filter.Limit, "limit", 1000, "list at most this many, up to 20000")
	f.BoolVar(&byConnection, "connections", false, "print a row for each connection, with its traffic and its sessions")
	f.StringVar(&node, "node", "", "with --connections: only those to this node")
	cmd.MarkFlagsMutuallyExclusive("connections", "identity")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if filter.Limit < 1 {
			return usageError{errors.New("--limit must be at least 1"), "baton clients"}
		}
		if !byConnection && (node != "" || f.Changed("cell")) {
			return usageError{errors.New("--node and --cell need --connections"), "baton clients"}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			if byConnection {
				list, err := a.Connections(ctx, admin.ConnectionFilter{Node: node, Session: filter.Session, Limit: filter.Limit + 1})
				if err == nil {
					printConnections(con, truncateList(con, list, filter.Limit))
				}
				return err
			}
			list, err := a.Clients(ctx, filter)
			if err == nil {
				printClients(con, list)
			}
			return err
		})
	})
	cmd.AddCommand(newClientsDisconnectCmd(con), newRevocationsCmd(con), newClientsAllowCmd(con))
	return withCellFlag(cmd)
}

func printClients(con *console, list admin.ClientList) {
	con.print(list, func(w io.Writer) {
		var rows [][]string
		for _, c := range list.Clients {
			idle := ""
			if c.IdleUS > 0 {
				idle = (time.Duration(c.IdleUS) * time.Microsecond).Round(time.Second).String()
			}
			rows = append(
				rows,
				[]string{c.Session, cmp.Or(c.Identity, "-"), c.Client, c.Permission, c.Node, c.Via, cmp.Or(c.Token, c.Address), idle},
			)
		}
		printTable(w, "SESSION IDENTITY CLIENT PERMISSION NODE VIA FROM IDLE", rows)
	})
	if list.Total > len(list.Clients) {
		con.logf("these are %d of %d clients: raise --limit, or select by --session or --identity", len(list.Clients), list.Total)
	}
	noteUnreachable(con, list.Unreachable, "their clients are missing")
}

func newClientsDisconnectCmd(con *console) *cobra.Command {
	var (
		req  admin.DisconnectRequest
		all  bool
		life time.Duration
	)
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "disconnect (IDENTITY | --client CLIENT | --all) [--session ID]",
		Short: "Disconnect the clients of a user or of a session, and revoke their credentials",
		Long: "Disconnects clients and listeners. Their programs get `revoked`, and the sessions live on for their TTL.\n" +
			"Credentials that were issued before now stay refused, also after moves and crashes, until `baton clients allow`.\n" +
			"With --all, anonymous clients are refused too, until `baton session replace-secret`. An anonymous CLIENT is only\n" +
			"disconnected: it can return with the secret.\n" +
			"Without --session, the user's logins at web servers end too.",
		Example: "  baton clients disconnect ada\n  baton clients disconnect ada --session room-1 --for 24h\n" +
			"  baton clients disconnect --all --session cart-7",
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case slices.Contains(args, ""):
				return errors.New("an argument is empty")
			case !all && req.Client == "":
				return cobra.ExactArgs(1)(cmd, args)
			case len(args) > 0 || req.Session == "":
				return errors.New("--all and --client need --session, and take no IDENTITY")
			}
			return nil
		},
	}, func(ctx context.Context, a *admin.Client, args []string) (admin.Disconnected, error) {
		req.Identity = optionalArg(args)
		req.LifeUS = life.Microseconds()
		out, err := a.Disconnect(ctx, req)
		if err != nil {
			return out, err
		}
		if err := checkSelection(req.Identity, out.Clients+out.Logins == 0, "baton clients disconnect"); err != nil {
			return out, fmt.Errorf("%w; only exactly that name is revoked", err)
		}
		return out, nil
	}, printDisconnected)
	f := cmd.Flags()
	f.Var((*nonEmpty)(&req.Session), "session", "only in this session")
	f.Var((*nonEmpty)(&req.Client), "client", "the user of this client of --session, by its id in the list of clients")
	f.Var((*nonEmpty)(&req.Site), "site", "end the logins at this site; needed if several sites have a user of that name")
	f.BoolVar(&all, "all", false, "all clients of --session")
	f.DurationVar(&life, "for", 0, "keep the revocation only this long (default: until baton clients allow)")
	cmd.MarkFlagsMutuallyExclusive("client", "all")
	return cmd
}

func printDisconnected(con *console, out admin.Disconnected) {
	con.print(out, func(w io.Writer) {
		fmt.Fprintf(w, "disconnected %d\n", out.Clients)
		if out.Site != "" {
			fmt.Fprintf(w, "logins ended at the site %s: %d\n", out.Site, out.Logins)
		}
	})
	if out.Revoked && out.Clients+out.Logins == 0 {
		con.logf("no such client is attached, but the revocation is in force: `baton clients revocations` lists it")
	}
	if !out.Revoked {
		con.logf("the client is anonymous, and can return with the session's secret: `baton session replace-secret` prevents that")
	}
	noteUnreachable(con, out.Unreachable, "they disconnect their clients when they catch up")
}

// noteUnreachable prints a warning that names the nodes that did not respond, if there are any.
func noteUnreachable(con *console, nodes []string, consequence string) {
	if len(nodes) > 0 {
		con.logf("no response from %s: %s", strings.Join(nodes, ", "), consequence)
	}
}

func newRevocationsCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "revocations",
		Short:   "List revocations",
		Example: "  baton clients revocations",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (all []admin.Revocation, err error) {
		for after := (admin.RevocationKey{}); ; after = all[len(all)-1].RevocationKey {
			page, err := a.Revocations(ctx, after)
			all = append(all, page...)
			if err != nil || len(page) < admin.RevocationsPage {
				return all, err
			}
		}
	}, func(con *console, list []admin.Revocation) {
		con.print(map[string]any{"revocations": append([]admin.Revocation{}, list...)}, func(w io.Writer) {
			var rows [][]string
			for _, r := range list {
				ends := "never"
				if r.EndsInUS > 0 {
					ends = "in " + (time.Duration(r.EndsInUS) * time.Microsecond).Round(time.Second).String()
				}
				rows = append(
					rows,
					[]string{cmp.Or(r.Session, "(all)"), cmp.Or(r.Identity, "(all)"), r.At.Format(time.RFC3339), ends, r.By},
				)
			}
			printTable(w, "SESSION IDENTITY AT ENDS BY", rows)
		})
	})
}

func newClientsAllowCmd(con *console) *cobra.Command {
	var session string
	cmd := bindAdminCall(con, &cobra.Command{
		Use:     "allow [IDENTITY]",
		Short:   "Lift a revocation",
		Long:    "Lifts one of the revocations that `baton clients revocations` lists. The credentials that it covered are\naccepted again.",
		Example: "  baton clients allow ada\n  baton clients allow ada --session room-1\n  baton clients allow --session cart-7",
		Args:    cobra.MaximumNArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (bool, error) {
		key := admin.RevocationKey{Session: session, Identity: optionalArg(args)}
		if key == (admin.RevocationKey{}) {
			return false, usageError{errors.New("give an identity, --session, or both"), "baton clients allow"}
		}
		return a.LiftRevocation(ctx, key)
	}, func(con *console, lifted bool) {
		con.print(map[string]bool{"lifted": lifted}, func(w io.Writer) {
			if lifted {
				fmt.Fprintln(w, "lifted")
			} else {
				fmt.Fprintln(w, "there is no revocation of exactly this user and session: `baton clients revocations` lists them")
			}
		})
	})
	cmd.Flags().Var((*nonEmpty)(&session), "session", "the session of the revocation")
	return cmd
}

func newReplaceSecretCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:   "replace-secret ID",
		Short: "Give a session a new secret, and print it",
		Long: "All clients of the session end with `bad_secret`, and all its tickets become useless. The state stays. It\n" +
			"takes the operator's certificate and no secret, and `baton session show` lists that act.",
		Example: "  baton session replace-secret room-1",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (admin.ReplacedSecret, error) {
		return a.ReplaceSecret(ctx, admin.ReplaceSecretRequest{Session: args[0]})
	}, func(con *console, out admin.ReplacedSecret) {
		text := hex.EncodeToString(out.Secret)
		con.print(map[string]string{"secret": text}, func(w io.Writer) { fmt.Fprintln(w, text) })
		noteUnreachable(con, out.Unreachable, "they disconnect their clients when they catch up")
	})
}
