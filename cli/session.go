package cli

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

func newSessionCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "session",
		Short: "Open, use and inspect sessions",
		Long: "Sessions are reached through any node. Using one attaches this command to it: a client\n" +
			"that is attached to a session which was not opened as shared is displaced.",
		Example: "  baton session open --id cart-7\n  BATON_SECRET=… baton session put cart-7 colour red",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(
		newSessionOpenCmd(con), newSessionPutCmd(con), newSessionGetCmd(con), newSessionDeleteCmd(con),
		newSessionCallCmd(con), newSessionCloseCmd(con),
		newSessionItemsCmd(con), newReplaceSecretCmd(con),
		newSessionListCmd(con), newSessionShowCmd(con), newSessionRetryCmd(con), newSessionDiscardCmd(con),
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
		u        clientFlags
		id, node string
		ttl      = ttlFlag(time.Hour)
		shared   bool
	)
	cmd := &cobra.Command{
		Use:     "open",
		Short:   "Open a session and leave it detached",
		Example: "  baton session open --id cart-7 --ttl 1h --node n2 --json",
		Args:    cobra.NoArgs,
	}
	u.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&id, "id", "", "the session's id (default: random)")
	f.Var(&ttl, "ttl", "how long it lives while nobody is attached, or never")
	f.StringVar(&node, "node", "", "open it on this node")
	f.BoolVar(&shared, "shared", false, "let several clients attach at once")
	f.StringVar(
		&u.secretFile,
		"secret-file",
		"",
		"file with a secret of your own; - is standard input (default: BATON_SECRET, else a random one)",
	)
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		var secret []byte
		if _, env := con.Env("BATON_SECRET"); env || u.secretFile != "" {
			var err error
			if secret, err = con.readSessionSecret(ctx, u.secretFile); err != nil {
				return err
			}
		}
		if ttl <= 0 {
			return usageError{fmt.Errorf("--ttl must be positive, not %v", &ttl), "baton session open"}
		}
		if id == "" {
			id = newRandomID()
		}
		c, err := u.dial(ctx, node)
		if err != nil {
			return err
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(ctx, u.timeout)
		defer cancel()
		s, err := c.Open(ctx, baton.OpenOptions{ID: id, Secret: secret, TTL: time.Duration(ttl), Shared: shared, Node: node})
		if err != nil {
			return err
		}
		if node != "" && s.Owner().Name != node && s.Owner().ID != node {
			con.logf("%s did not respond in time; the session was opened on %s", node, s.Owner().Name)
		}
		out := openedJSON{s.ID(), hex.EncodeToString(s.Secret()), s.Owner().Name, s.Epoch()}
		con.print(out, func(w io.Writer) {
			fmt.Fprintf(w, "session %s, owner %s, epoch %d\nsecret %s\n", out.ID, out.Owner, out.Epoch, out.Secret)
		})
		_ = s.Detach(ctx) // on failure, the attachment ends with the connection
		return nil
	})
	return cmd
}

// newRandomID returns 128 random bits in hexadecimal.
func newRandomID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // crypto/rand.Read never returns an error
	return hex.EncodeToString(b[:])
}

// bindSessionCall makes cmd attach to the session that its first argument names, call do with the
// other arguments, and detach.
func bindSessionCall(con *console, cmd *cobra.Command, do func(ctx context.Context, s *baton.Session, args []string) error) *cobra.Command {
	attach := func(context.Context, *clientFlags, []string) (bool, error) { return false, nil }
	return bindSessionCallOr(con, attach, cmd, do)
}

// bindSessionCallOr is like bindSessionCall, but the command calls instead first. If instead
// returns true, it has handled the command, and no client attaches.
func bindSessionCallOr(con *console, instead func(ctx context.Context, u *clientFlags, args []string) (did bool, err error),
	cmd *cobra.Command, do func(ctx context.Context, s *baton.Session, args []string) error,
) *cobra.Command {
	var u clientFlags
	u.addFlags(cmd)
	u.addSecretFlag(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		if did, err := instead(ctx, &u, args); did || err != nil {
			return err
		}
		secret, err := con.readSessionSecret(ctx, u.secretFile)
		if err != nil {
			return err
		}
		c, err := u.dial(ctx, "")
		if err != nil {
			return err
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(ctx, u.timeout)
		defer cancel()
		s, err := c.Resume(ctx, args[0], secret)
		if err != nil {
			return err
		}
		if err := do(ctx, s, args[1:]); err != nil {
			return err
		}
		_ = s.Detach(ctx) // on failure, the attachment ends with the connection
		return nil
	})
	return cmd
}

type writeJSON struct {
	Epoch uint64 `json:"epoch"`
	Owner string `json:"owner"`
	Index uint64 `json:"index"`
}

func toWriteJSON(r baton.Reply) writeJSON { return writeJSON{r.Epoch, r.Node, r.Change} }

func newSessionPutCmd(con *console) *cobra.Command {
	return bindSessionCall(con, &cobra.Command{
		Use:     "put ID KEY VALUE",
		Short:   "Set a key",
		Example: "  BATON_SECRET=… baton session put cart-7 colour red",
		Args:    cobra.ExactArgs(3),
	}, func(ctx context.Context, s *baton.Session, args []string) error {
		r, err := s.Put(ctx, args[0], []byte(args[1]))
		if err != nil {
			return err
		}
		con.print(toWriteJSON(r), func(w io.Writer) { fmt.Fprintln(w, "ok") })
		return nil
	})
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
	Leased bool   `json:"leased"` // the owner served the read under its lease
}

// addConfirmedFlag adds --confirmed to a command that reads.
func addConfirmedFlag(cmd *cobra.Command, confirmed *bool) {
	cmd.Flags().
		BoolVar(confirmed, "confirmed", false, "have reads confirmed by a majority of the voters, not answered under the owner's lease")
}

func queryOptions(confirmed bool) []baton.QueryOption {
	if confirmed {
		return []baton.QueryOption{baton.Confirmed}
	}
	return nil
}

func newSessionGetCmd(con *console) *cobra.Command {
	var confirmed bool
	cmd := &cobra.Command{
		Use:         "get ID KEY",
		Annotations: changesNothing,
		Short:       "Read a key, linearizably",
		Long:        "Reads a key. The session's user does not notice. " + operatorHelp,
		Example:     "  BATON_SECRET=… baton session get cart-7 colour --json",
		Args:        cobra.ExactArgs(2),
	}
	addConfirmedFlag(cmd, &confirmed)
	show := func(v baton.Value) {
		out := getJSON{Found: v.Found, Epoch: v.Epoch, Owner: v.Owner, Index: v.Index, Leased: v.Leased}
		if utf8.Valid(v.Value) {
			out.Value = string(v.Value)
		} else {
			out.Base64 = base64.StdEncoding.EncodeToString(v.Value)
		}
		con.print(out, func(w io.Writer) {
			if !v.Found {
				con.logf("no such key")
				return
			}
			fmt.Fprintf(w, "%s\n", v.Value)
		})
	}
	read := func(ctx context.Context, u *clientFlags, args []string) (bool, error) {
		req, direct, err := prepareRead(ctx, con, u, admin.ReadRequest{ID: args[0], Key: args[1]})
		if err != nil || !direct {
			return false, err
		}
		v, err := readKey(ctx, u, req)
		if err == nil {
			show(v)
		}
		return true, err
	}
	return bindSessionCallOr(con, read, cmd, func(ctx context.Context, s *baton.Session, args []string) error {
		v, err := s.Get(ctx, args[0], queryOptions(confirmed)...)
		if err == nil {
			show(v)
		}
		return err
	})
}

type deletedJSON struct {
	Found bool `json:"found"`
	writeJSON
}

func newSessionDeleteCmd(con *console) *cobra.Command {
	return bindSessionCall(con, &cobra.Command{
		Use:     "delete ID KEY",
		Short:   "Delete a key",
		Example: "  BATON_SECRET=… baton session delete cart-7 colour",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, s *baton.Session, args []string) error {
		found, r, err := s.Delete(ctx, args[0])
		if err != nil {
			return err
		}
		con.print(deletedJSON{found, toWriteJSON(r)}, func(w io.Writer) { fmt.Fprintln(w, "ok") })
		return nil
	})
}

func newSessionCloseCmd(con *console) *cobra.Command {
	operator := func(ctx context.Context, u *clientFlags, args []string) (bool, error) {
		if !usesOperatorCert(con, u) {
			return false, nil
		}
		return true, closeAsOperator(ctx, con, u, args[0])
	}
	return bindSessionCallOr(con, operator, &cobra.Command{
		Use:     "close ID",
		Short:   "Close a session and drop its state",
		Long:    "Closes a session; its state is deleted. " + operatorHelp,
		Example: "  BATON_SECRET=… baton session close cart-7",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, s *baton.Session, _ []string) error {
		if err := s.Destroy(ctx); err != nil {
			return err
		}
		printClosed(con, s.ID())
		return nil
	})
}

// ttlFlag is a flag value that is a duration, or "never".
type ttlFlag time.Duration

func (f *ttlFlag) String() string { return time.Duration(*f).String() }

func (f *ttlFlag) Type() string { return "duration" }

func (f *ttlFlag) Set(text string) (err error) {
	d := baton.TTLNever
	if text != "never" {
		d, err = time.ParseDuration(text)
	}
	*f = ttlFlag(d)
	return err
}
