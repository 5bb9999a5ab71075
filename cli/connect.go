package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/input"
)

const (
	defaultMgmtAddr = "127.0.0.1:7401"
	defaultPKI      = "pki"
	defaultTimeout  = 10 * time.Second
	secretBytes     = 32
)

// clusterFlags are the flags with which a command connects to a cluster's admin API.
type clusterFlags struct {
	addrs   []string
	pki     string
	timeout time.Duration
	all     *pflag.FlagSet // of the command, or nil
}

func (r *clusterFlags) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	r.all = f
	f.StringSliceVar(&r.addrs, "addr", []string{defaultMgmtAddr}, "management addresses HOST:PORT[,…] of any nodes")
	f.StringVar(
		&r.pki,
		"pki",
		defaultPKI,
		"directory with the cluster's certificates; if the default does not exist, --pki and --addr are taken\nfrom this machine's node, unless the machine has several clusters",
	)
	f.DurationVar(&r.timeout, "timeout", defaultTimeout, "timeout of a request")
}

// setDefaultTimeout changes the default of --timeout, after addFlags.
func (r *clusterFlags) setDefaultTimeout(d time.Duration) {
	r.timeout, r.all.Lookup("timeout").DefValue = d, d.String()
}

// cellSelector is the value of the flag that withCellFlag adds. Only the command line sets it, because in a node's
// environment BATON_CELL is that node's cell.
type cellSelector string

func (c *cellSelector) String() string { return string(*c) }
func (c *cellSelector) Type() string   { return "string" }

func (c *cellSelector) Set(name string) error {
	*c = cellSelector(name)
	return nil
}

// withCellFlag adds --cell to a command that has clusterFlags. The flag limits its admin client to one cell.
func withCellFlag(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().Var(new(cellSelector), "cell", "apply to this cell only, if the cluster has several")
	return cmd
}

// isCellSelector reports whether withCellFlag has added f, which may be nil.
func isCellSelector(f *pflag.Flag) bool {
	if f == nil {
		return false
	}
	_, ok := f.Value.(*cellSelector)
	return ok
}

// dialAdmin returns a client of the admin API.
func (r *clusterFlags) dialAdmin(ctx context.Context) (*admin.Client, error) {
	choice := clusterChoiceOf(ctx)
	if err := cmp.Or(checkAddrs("--addr", r.addrs), choice.refusal); err != nil {
		return nil, err
	}
	nameCluster := func(ctx context.Context) { choice.name(ctx, r.addrs, r.pki) }
	a, err := admin.Dial(ctx, admin.Config{Addrs: r.addrs, PKI: r.pki, BeforeChange: nameCluster})
	if err != nil {
		return nil, localError{toUsageError(err, "baton")} // Dial only reads the certificates; it connects later
	}
	if r.all != nil && isCellSelector(r.all.Lookup("cell")) {
		a = a.InCell(r.all.Lookup("cell").Value.String())
	}
	return a, nil
}

// callAdmin calls fn with a new admin client and the timeout of --timeout.
func (r *clusterFlags) callAdmin(ctx context.Context, fn func(context.Context, *admin.Client) error) error {
	a, err := r.dialAdmin(context.WithoutCancel(ctx)) // a missing certificate says more than a deadline
	if err != nil {
		return err
	}
	defer a.Close()
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	return fn(ctx, a)
}

// bindAdminCall adds the cluster flags to cmd, and makes it call request with an admin client and
// pass the response to show.
func bindAdminCall[T any](
	con *console,
	cmd *cobra.Command,
	request func(context.Context, *admin.Client, []string) (T, error),
	show func(*console, T),
) *cobra.Command {
	var r clusterFlags
	r.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			response, err := request(ctx, a, args)
			if err == nil {
				show(con, response)
			}
			return err
		})
	})
	return cmd
}

// checkAddrs returns a usage error unless addrs, the value of flag, is a non-empty list of
// HOST:PORT addresses.
func checkAddrs(flag string, addrs []string) error {
	var errs []error
	for _, a := range addrs {
		if err := input.Address(a); err != nil {
			errs = append(errs, fmt.Errorf("%s %q: %w", flag, a, err))
		}
	}
	if len(addrs) == 0 {
		errs = append(errs, fmt.Errorf("%s: at least one address is required", flag))
	}
	if len(errs) > 0 {
		return usageError{errors.Join(errs...), "baton"}
	}
	return nil
}

// listUserAddrs returns the user addresses of all nodes that have not left and are not fenced.
func listUserAddrs(st admin.Status) []string {
	var out []string
	for _, n := range st.Nodes {
		if n.Endpoint.UserPort != 0 && n.State != "left" && n.State != "fenced" {
			out = append(out, n.Endpoint.UserAddr())
		}
	}
	return out
}

// clientFlags are the flags with which a command connects to the cluster as a client, through the
// user ports.
type clientFlags struct {
	clusterFlags
	userAddrs []string
	identity  string
}

func (u *clientFlags) addFlags(cmd *cobra.Command) {
	u.clusterFlags.addFlags(cmd)
	cmd.Flags().
		StringSliceVar(&u.userAddrs, "user-addr", nil, "user addresses HOST:PORT[,…] of any nodes (default: from the cluster's status)")
	cmd.Flags().
		StringVar(&u.identity, "identity", "", "act as this user, which a session that was opened with an identity requires; takes the operator's certificate")
}

// dial connects a client to the cluster.
func (u *clientFlags) dial(ctx context.Context) (*baton.Client, error) {
	choice := clusterChoiceOf(ctx)
	if choice.refusal != nil {
		return nil, choice.refusal
	}
	addrs := u.userAddrs
	if len(addrs) == 0 {
		var st admin.Status
		if err := u.callAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
			st, err = a.Status(ctx)
			return err
		}); err != nil {
			return nil, err
		}
		addrs = listUserAddrs(st)
	}
	if err := checkAddrs("--user-addr", addrs); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: addrs, PKI: u.pki, Credentials: u.createOpenToken})
	if baton.CodeOf(err).String() == "not_initialised" { // the directory of --pki lacks a file
		return nil, localError{err}
	}
	return c, toUsageError(err, "baton")
}

// createOpenToken requests an open token for a session from the admin API, as an application's back
// end would. If it reaches no node's API it returns no token, which suffices for nodes that accept
// all clients.
func (u *clientFlags) createOpenToken(ctx context.Context, session string) (token []byte, err error) {
	err = u.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		t, err := a.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: session, Identity: u.identity})
		token = []byte(t.Token)
		return err
	})
	if errors.Is(err, admin.ErrNoAnswer) {
		return nil, nil
	}
	return token, err
}

// readSessionSecret reads a session's secret from file if that is given, otherwise from
// BATON_SECRET. It fails without asking if the cluster is in doubt.
func (con *console) readSessionSecret(ctx context.Context, file string) ([]byte, error) {
	if err := clusterChoiceOf(ctx).refusal; err != nil {
		return nil, err
	}
	text, _ := con.Env("BATON_SECRET")
	if file != "" {
		var err error
		if text, err = con.readSecret(ctx, file, "session's secret"); err != nil {
			return nil, usageError{fmt.Errorf("--secret-file: %w", err), "baton session"}
		}
	}
	secret, err := hex.DecodeString(strings.TrimSpace(text))
	if err != nil || len(secret) != secretBytes {
		return nil, usageError{
			fmt.Errorf("a secret is %d hexadecimal digits, as `baton session open` prints them", 2*secretBytes),
			"baton session",
		}
	}
	return secret, nil
}

// readSecret returns the content of file, or of standard input if file is "-". what names the
// secret in the prompt. Secrets are never arguments, because other users of the machine can read
// those.
func (con *console) readSecret(ctx context.Context, file, what string) (string, error) {
	if file == "-" && isTerminal(con.Stdin) {
		fmt.Fprintf(con.Stderr, "enter the %s, then Ctrl-D:\n", what)
	}
	var raw []byte
	err := untilInterrupted(ctx, func() (err error) {
		if file == "-" {
			raw, err = io.ReadAll(io.LimitReader(con.Stdin, 4096))
		} else {
			raw, err = os.ReadFile(file)
		}
		return err
	})
	if err != nil {
		return "", err
	}
	return string(raw), nil
}

// checkAddrs validates --addr and --user-addr.
func (u *clientFlags) checkAddrs() error {
	if len(u.userAddrs) > 0 {
		if err := checkAddrs("--user-addr", u.userAddrs); err != nil {
			return err
		}
	}
	return checkAddrs("--addr", u.addrs)
}
