package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/demo"
)

const (
	defaultMgmtAddr = "127.0.0.1:7401"
	defaultPKI      = "pki"
	defaultTimeout  = 10 * time.Second
	secretBytes     = 32
)

// reach is how a command finds a cluster.
type reach struct {
	addrs   []string
	pki     string
	timeout time.Duration
}

func (r *reach) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVar(&r.addrs, "addr", []string{defaultMgmtAddr}, "management addresses HOST:PORT[,…] of any nodes")
	f.StringVar(&r.pki, "pki", defaultPKI, "directory with the cluster's certificates")
	f.DurationVar(&r.timeout, "timeout", defaultTimeout, "give up on an answer after this long")
}

// admin dials the management plane.
func (r *reach) admin(ctx context.Context) (*admin.Client, error) {
	if err := checkAddrs("--addr", r.addrs); err != nil {
		return nil, err
	}
	a, err := admin.Dial(ctx, admin.Config{Addrs: r.addrs, PKI: r.pki})
	if err != nil {
		return nil, localError{misused(err, "baton")} // nothing was dialled yet: it is about the files
	}
	return a, nil
}

// ask dials, and calls fn within the time limit.
func (r *reach) ask(ctx context.Context, fn func(context.Context, *admin.Client) error) error {
	a, err := r.admin(ctx)
	if err != nil {
		return err
	}
	defer a.Close()
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	return fn(ctx, a)
}

// asks makes cmd ask the cluster, and show the answer.
func asks[T any](con *console, cmd *cobra.Command, question func(context.Context, *admin.Client, []string) (T, error), show func(*console, T)) *cobra.Command {
	var r reach
	r.flags(cmd)
	cmd.RunE = con.run(func(ctx context.Context, args []string) error {
		return r.ask(ctx, func(ctx context.Context, a *admin.Client) error {
			answer, err := question(ctx, a, args)
			if err == nil {
				show(con, answer)
			}
			return err
		})
	})
	return cmd
}

// checkAddrs refuses what cannot be an address before anything is dialled.
func checkAddrs(flag string, addrs []string) error {
	var faults []error
	for _, a := range addrs {
		if _, port, err := net.SplitHostPort(a); err != nil {
			faults = append(faults, fmt.Errorf("%s %q: want HOST:PORT", flag, a))
		} else if n, err := strconv.Atoi(port); err != nil || n < 0 || n > 65535 {
			faults = append(faults, fmt.Errorf("%s %q: the port must be a number up to 65535", flag, a))
		}
	}
	if len(addrs) == 0 {
		faults = append(faults, fmt.Errorf("%s: at least one address is needed", flag))
	}
	if len(faults) > 0 {
		return usageError{errors.Join(faults...), "baton"}
	}
	return nil
}

// userAddrs lists where clients connect, node by node, of those reachable.
func userAddrs(st admin.Status) []string {
	var out []string
	for _, n := range st.Nodes {
		if n.Endpoint.UserPort != 0 && n.State != "left" && n.State != "fenced" {
			out = append(out, n.Endpoint.UserAddr())
		}
	}
	return out
}

// user is how a session command reaches the user plane.
type user struct {
	reach
	userAddrs  []string
	secretFile string
	identity   string
}

func (u *user) flags(cmd *cobra.Command) {
	u.reach.flags(cmd)
	cmd.Flags().StringSliceVar(&u.userAddrs, "user-addr", nil, "user addresses HOST:PORT[,…] of any nodes (default: asked of --addr)")
	cmd.Flags().StringVar(&u.identity, "identity", "", "act as this user, which a session that was opened with an identity requires; takes the operator's certificate")
}

func (u *user) secretFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&u.secretFile, "secret-file", "", "file with the session's secret; - is standard input (default: BATON_SECRET, else standard input)")
}

// dial connects a client. node, if set, names the only node to connect to.
func (u *user) dial(ctx context.Context, node string) (*baton.Client, error) {
	addrs := u.userAddrs
	if len(addrs) == 0 || node != "" {
		var st admin.Status
		if err := u.ask(ctx, func(ctx context.Context, a *admin.Client) (err error) {
			st, err = a.Status(ctx)
			return err
		}); err != nil {
			return nil, err
		}
		addrs = userAddrs(st)
		if node != "" {
			var err error
			if addrs, err = addrsOf(st, node); err != nil {
				return nil, err
			}
		}
	}
	if err := checkAddrs("--user-addr", addrs); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: addrs, PKI: u.pki, Credentials: u.credentials})
	if baton.CodeOf(err).Label() == "not_initialised" { // the files in --pki
		return nil, localError{err}
	}
	return c, misused(err, "baton")
}

// credentials asks the cluster for an open token, as a back end does for its users. Where no
// node answers at --addr, the session's node decides without.
func (u *user) credentials(ctx context.Context, session string) (token []byte, err error) {
	err = u.ask(ctx, func(ctx context.Context, a *admin.Client) error {
		t, err := a.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: session, Identity: u.identity})
		token = []byte(t.Token)
		return err
	})
	if exitCode(err) == exitNoCluster {
		return nil, nil
	}
	return token, err
}

func addrsOf(st admin.Status, node string) ([]string, error) {
	var names []string
	for _, n := range st.Nodes {
		if n.Name == node || n.ID == node {
			return []string{n.Endpoint.UserAddr()}, nil
		}
		names = append(names, n.Name)
	}
	return nil, usageError{fmt.Errorf("no node is called %q; there are %s", node, strings.Join(names, ", ")), "baton"}
}

// secret reads the session's secret from the file, the environment or standard
// input, in this order.
func (con *console) secret(ctx context.Context, file string) ([]byte, error) {
	text, given := con.Env("BATON_SECRET")
	if file != "" || !given {
		var err error
		if text, err = con.readSecret(ctx, cmp.Or(file, "-"), "session's secret"); err != nil {
			return nil, usageError{fmt.Errorf("--secret-file: %w", err), "baton session"}
		}
	}
	text = strings.TrimSpace(text)
	if text == "" {
		return nil, usageError{errors.New("a session's secret is needed: set BATON_SECRET, or give --secret-file or standard input"), "baton session"}
	}
	secret, err := hex.DecodeString(text)
	if err != nil || len(secret) != secretBytes && len(secret) != secretBytes+1 { // a narrowed secret has one more
		return nil, usageError{fmt.Errorf("a secret is %d hexadecimal digits, as `baton session open` prints them", 2*secretBytes), "baton session"}
	}
	return secret, nil
}

// readSecret returns what a file holds; - is standard input. Secrets never come from an
// argument, which other users of the machine could read.
func (con *console) readSecret(ctx context.Context, file, what string) (string, error) {
	if file != "-" {
		raw, err := os.ReadFile(file)
		return string(raw), err
	}
	if isTerminal(con.Stdin) {
		fmt.Fprintf(con.Stderr, "enter the %s, then Ctrl-D:\n", what)
	}
	var raw []byte
	var err error
	done := make(chan struct{})
	go func() { // a read does not end with ctx
		defer close(done)
		raw, err = io.ReadAll(io.LimitReader(con.Stdin, 4096))
	}()
	select {
	case <-done:
		return string(raw), err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// checkAddrs validates --addr and --user-addr.
func (u *user) checkAddrs() error {
	if len(u.userAddrs) > 0 {
		if err := checkAddrs("--user-addr", u.userAddrs); err != nil {
			return err
		}
	}
	return checkAddrs("--addr", u.addrs)
}

// target converts the flags for package demo.
func (u *user) target() demo.Target {
	return demo.Target{MgmtAddrs: u.addrs, UserAddrs: u.userAddrs, PKI: u.pki, Timeout: u.timeout, Identity: u.identity}
}
