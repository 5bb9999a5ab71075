package cli

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/input"
)

// operatorHelp is appended to the help of the commands that read a session's values or change it.
const operatorHelp = "It needs the role admin, and `baton session show` lists the act."

func newSessionCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "session",
		Short: "Open, use and inspect sessions",
		Long: "These commands need only the management port of one node, and do not attach to a session.\n" +
			"Values and changes need the role admin.",
		Example: "  baton session open --id cart-7\n  baton session put cart-7 colour red",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(
		newSessionOpenCmd(con), newSessionPutCmd(con), newSessionGetCmd(con), newSessionDeleteCmd(con),
		newSessionCallCmd(con), newSessionCloseCmd(con),
		newSessionItemsCmd(con), newReplaceSecretCmd(con),
		newSessionListCmd(con), newSessionShowCmd(con), newSessionRetryCmd(con), newSessionDiscardCmd(con),
		newDeadLettersCmd(con),
		newSessionRestoreCmd(con),
	)
	return cmd
}

type openedJSON struct {
	ID     string `json:"id"`
	Secret string `json:"secret"`
	Owner  string `json:"owner"`
	Epoch  uint64 `json:"epoch"`
}

func newSessionOpenCmd(con *console) *cobra.Command {
	var (
		secretFile string
		req        admin.OpenRequest
		cluster    clusterFlags
		ttl        = ttlFlag(time.Hour)
	)
	cmd := &cobra.Command{
		Use:     "open",
		Short:   "Open a session, and print its secret",
		Example: "  baton session open --id cart-7 --ttl 1h --node n2 --json",
		Args:    cobra.NoArgs,
	}
	cluster.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&req.ID, "id", "", "the session's id (default: random)")
	f.Var(&ttl, "ttl", "how long it lives while nobody is attached, or never")
	f.StringVar(&req.Node, "node", "", "open it on this node")
	f.StringVar(&req.Identity, "identity", "", "open it for this user")
	f.BoolVar(&req.Shared, "shared", false, "let several clients attach at once")
	f.StringVar(
		&secretFile,
		"secret-file",
		"",
		"file with a secret of your own; - is standard input (default: BATON_SECRET, else a random one)",
	)
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if _, env := con.Env("BATON_SECRET"); env || secretFile != "" {
			var err error
			if req.Secret, err = con.readSessionSecret(ctx, secretFile); err != nil {
				return err
			}
		}
		if ttl <= 0 {
			return usageError{fmt.Errorf("--ttl must be positive, not %v", &ttl), "baton session open"}
		}
		req.TTLUS = max(time.Duration(ttl).Microseconds(), 1)
		return cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return openSession(ctx, con, a, req) })
	})
	return cmd
}

func openSession(ctx context.Context, con *console, a *admin.Client, req admin.OpenRequest) error {
	opened, err := a.OpenSession(ctx, req)
	if err != nil {
		return err
	}
	info, err := a.Session(ctx, opened.ID)
	if err != nil { // the secret must be printed all the same
		con.logf("the session is open, but its owner is not known: %v", err)
	}
	out := openedJSON{opened.ID, hex.EncodeToString(opened.Secret), info.Owner, info.Epoch}
	con.print(out, func(w io.Writer) {
		fmt.Fprintf(w, "session %s, owner %s, epoch %d\nsecret %s\n", out.ID, formatOwner(info, "none"), out.Epoch, out.Secret)
	})
	return nil
}

// keyJSON is the output of "session put" and "session delete". Only the latter has Found.
type keyJSON struct {
	ID    string `json:"id"`
	Key   string `json:"key"`
	Found *bool  `json:"found,omitempty"`
}

func printChangedKey(con *console, out keyJSON) {
	con.print(out, func(w io.Writer) { fmt.Fprintln(w, "ok") })
}

func newSessionPutCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "put ID KEY VALUE",
		Short:   "Set a key",
		Example: "  baton session put cart-7 colour red",
		Args:    cobra.ExactArgs(3),
	}, func(ctx context.Context, a *admin.Client, args []string) (keyJSON, error) {
		return keyJSON{ID: args[0], Key: args[1]}, a.PutKey(ctx, args[0], args[1], []byte(args[2]))
	}, printChangedKey)
}

// getJSON is the output of "session get". A value that is not valid UTF-8 is in Base64 instead of
// Value.
type getJSON struct {
	Value  string `json:"value"`
	Base64 string `json:"value_base64,omitempty"`
	Found  bool   `json:"found"`
	Epoch  uint64 `json:"epoch"`
	Owner  string `json:"owner"`
	Index  uint64 `json:"index"`
}

func newSessionGetCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "get ID KEY",
		Short:   "Read a key, linearizably",
		Long:    "Reads a key. The session's user does not notice. " + operatorHelp,
		Example: "  baton session get cart-7 colour --json",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, a *admin.Client, args []string) (admin.SessionContent, error) {
		return a.ReadSession(ctx, admin.ReadRequest{ID: args[0], Key: args[1]})
	}, printValue)
}

func printValue(con *console, c admin.SessionContent) {
	out := getJSON{Found: len(c.Keys) > 0, Epoch: c.Epoch, Owner: c.Owner, Index: c.Index}
	if !out.Found {
		con.print(out, func(io.Writer) { con.logf("no such key") })
		return
	}
	value := c.Keys[0].Value
	if utf8.Valid(value) {
		out.Value = string(value)
	} else {
		out.Base64 = base64.StdEncoding.EncodeToString(value)
	}
	con.print(out, func(w io.Writer) { fmt.Fprintf(w, "%s\n", value) })
}

func newSessionDeleteCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "delete ID KEY",
		Short:   "Delete a key",
		Example: "  baton session delete cart-7 colour",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, a *admin.Client, args []string) (keyJSON, error) {
		found, err := a.DeleteKey(ctx, args[0], args[1])
		return keyJSON{args[0], args[1], &found}, err
	}, printChangedKey)
}

func newSessionCloseCmd(con *console) *cobra.Command {
	var (
		cluster clusterFlags
		user    userClosing
		prefix  string
	)
	cmd := &cobra.Command{
		Use:     "close (ID | --identity USER --yes | --prefix PREFIX --yes)",
		Short:   "Close a session, or all of one user or type, and drop the state",
		Long:    "Closes a session; its state is deleted. " + operatorHelp,
		Example: "  baton session close cart-7\n  baton session close --identity eve --yes\n  baton session close --prefix quiz:",
		Args: func(cmd *cobra.Command, args []string) error {
			if user.identity != "" || prefix != "" {
				return cobra.ExactArgs(0)(cmd, args)
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
	}
	cluster.addFlags(cmd)
	cmd.Flags().Var((*nonEmpty)(&user.identity), "identity", "all sessions that this user has opened")
	cmd.Flags().
		Var((*nonEmpty)(&user.site), "site", "with --identity: end the logins at this site; needed if several have a user of that name")
	cmd.Flags().BoolVar(&user.byMessages, "by-messages", false, "with --identity: also those that the user's messages have opened")
	cmd.Flags().BoolVar(&user.isConfirmed, "yes", false, "with --identity or --prefix: close them, instead of counting them")
	cmd.Flags().Var((*nonEmpty)(&prefix), "prefix", "all sessions whose ids begin with this")
	cmd.MarkFlagsMutuallyExclusive("identity", "prefix")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		return cluster.callAdmin(ctx, func(request context.Context, a *admin.Client) error {
			if user.identity != "" {
				return user.run(ctx, con, a, cluster.timeout)
			}
			if prefix != "" {
				return closeByPrefix(ctx, con, a, cluster.timeout, prefix, user.isConfirmed)
			}
			if err := a.CloseSession(request, admin.SessionAct{ID: args[0]}); err != nil {
				return err
			}
			con.print(map[string]any{"id": args[0], "closed": true}, func(w io.Writer) { fmt.Fprintln(w, "closed") })
			return nil
		})
	})
	return cmd
}

// closeByPrefix counts the sessions whose ids have a prefix, and closes them if that is confirmed.
func closeByPrefix(ctx context.Context, con *console, a *admin.Client, timeout time.Duration, prefix string, isConfirmed bool) error {
	var ids []string
	for s, err := range eachSession(ctx, a, timeout, admin.SessionFilter{Prefix: prefix}) {
		if err != nil {
			return err
		}
		ids = append(ids, s.ID)
	}
	if !isConfirmed {
		return usageError{fmt.Errorf("%d sessions begin with %q: add --yes to delete them", len(ids), prefix), "baton session close"}
	}
	con.logf("closing %d sessions", len(ids))
	if err := closeSessions(ctx, a, timeout, ids); err != nil {
		return err
	}
	con.print(map[string]int{"closed": len(ids)}, func(w io.Writer) { fmt.Fprintf(w, "closed %d\n", len(ids)) })
	return nil
}

// ttlFlag is a flag value that is a duration, or "never".
type ttlFlag time.Duration

func (f *ttlFlag) String() string { return time.Duration(*f).String() }

func (f *ttlFlag) Type() string { return "duration" }

func (f *ttlFlag) Set(text string) (err error) {
	d := baton.TTLNever
	if text != "never" {
		d, err = input.Duration(text)
	}
	*f = ttlFlag(d)
	return err
}
