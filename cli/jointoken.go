package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
)

func newJoinTokenCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "join-token",
		Short:   "Tokens with which new nodes get their certificates",
		Example: "  baton join-token create > token\n  baton join-token list",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newJoinTokenCreateCmd(con), newJoinTokenListCmd(con), newJoinTokenRevokeCmd(con))
	return cmd
}

// createdTokenJSON is the token with its secret, which is shown only here.
type createdTokenJSON struct {
	admin.JoinTokenInfo
	Token string `json:"token"`
	// ExpiresAt is an estimate, because the cluster's clock stops while there is no leader.
	ExpiresAt time.Time `json:"expires_at"`
}

func createJoinToken(ctx context.Context, a *admin.Client, req admin.JoinTokenRequest) (createdTokenJSON, error) {
	text, info, err := a.CreateJoinToken(ctx, req)
	ends := time.Now().Add(time.Duration(info.ExpiresInUS) * time.Microsecond).UTC().Truncate(time.Second)
	return createdTokenJSON{info, text, ends}, err
}

// describeValidity returns a text such as "2 nodes until 2027-01-31 12:00:00".
func (t createdTokenJSON) describeValidity() string {
	nodes := "one node"
	if t.Nodes > 1 {
		nodes = fmt.Sprintf("%d nodes", t.Nodes)
	}
	return nodes + " until " + t.ExpiresAt.Local().Format(time.DateTime)
}

func newJoinTokenCreateCmd(con *console) *cobra.Command {
	var (
		r     clusterFlags
		life  time.Duration
		name  string
		nodes int
	)
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Make a token for new nodes",
		Long: "Prints a token with which a node gets its certificate and the cluster's secret when it is started with\n" +
			"BATON_JOIN_TOKEN or --join-token-file. It is valid for --nodes nodes, and expires. Handle it like a\n" +
			"password: it lets its holder become a node. A running node must have ca.key in its --pki directory.",
		Example: "  baton join-token create --name n4 > token\n" +
			"  baton start --name n4 --data ./n4 --join 10.0.0.1:7401 --join-token-file token --pki ./pki",
		Args: cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().DurationVar(&life, "ttl", admin.JoinTokenLife, "how long it can be used, 1s to 744h")
	cmd.Flags().StringVar(&name, "name", "", "name of the only node that may use it (default: any that is not taken)")
	cmd.Flags().IntVar(&nodes, "nodes", 1, fmt.Sprintf("how many nodes may use it, 1 to %d", admin.JoinTokenNodesMax))
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if nodes < 1 || nodes > admin.JoinTokenNodesMax || nodes > 1 && name != "" {
			return usageError{fmt.Errorf("--nodes must be 1 to %d, and 1 with --name", admin.JoinTokenNodesMax), "baton join-token create"}
		}
		if life < time.Second || life > admin.JoinTokenLifeMax {
			return usageError{fmt.Errorf("--ttl must be 1s to %v", admin.JoinTokenLifeMax), "baton join-token create"}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			t, err := createJoinToken(ctx, a, admin.JoinTokenRequest{Life: life, Name: name, Nodes: nodes})
			if err != nil {
				return err
			}
			con.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
			con.logf("token %s is good for %s; it is not shown again", t.ID, t.describeValidity())
			return nil
		})
	})
	return cmd
}

func newJoinTokenListCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "list",
		Short:   "List pending tokens, and the other tokens of the last day, without their secrets",
		Example: "  baton join-token list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) ([]admin.JoinTokenInfo, error) {
		return a.JoinTokens(ctx)
	}, printJoinTokens)
}

func newJoinTokenRevokeCmd(con *console) *cobra.Command {
	return bindAdminCall(con, &cobra.Command{
		Use:     "revoke ID",
		Short:   "Revoke a token",
		Example: "  baton join-token revoke 5f0c2a9d33b14e7c8d1f60a2b7c9e4d1",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) ([]admin.JoinTokenInfo, error) {
		info, err := a.RevokeJoinToken(ctx, args[0])
		return []admin.JoinTokenInfo{info}, err
	}, printJoinTokens)
}

// printJoinTokens prints a table, or with --json one object per line.
func printJoinTokens(con *console, list []admin.JoinTokenInfo) {
	printList(con, list, printTable, "ID STATE FOR NODES USED-BY GOOD-FOR MADE BY", func(t admin.JoinTokenInfo) []string {
		left := ""
		if t.State == "pending" {
			left = formatDays(t.ExpiresInUS)
		}
		return []string{t.ID, t.State, t.Name, strconv.Itoa(t.Nodes), t.Node, left, t.At.Local().Format(time.DateTime), t.By}
	})
}

// enrolNode obtains the node's certificate with a join token. It does nothing if the node already
// has a certificate, or if no token is given.
func enrolNode(ctx context.Context, con *console, s startFlags, log *slog.Logger) error {
	if server.Enrolled(s.pki, s.name) {
		return nil // the token file may have been deleted since
	}
	token, err := readJoinToken(ctx, con, s.joinTokenFile)
	if err != nil || token == "" {
		return err
	}
	return server.Enrol(ctx, server.EnrolConfig{Token: token, Addrs: s.join, Name: s.name, Host: s.certificateHost(), PKI: s.pki, Log: log})
}

// certificateHost returns the host for the node's certificate, or "" if the flags name no host.
func (s *startFlags) certificateHost() string {
	if s.advertiseHost != "" {
		return s.advertiseHost
	}
	host, _, _ := net.SplitHostPort(s.mgmtAddr)
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return ""
	}
	return host
}

// readJoinToken reads the join token from file or, if file is empty, from BATON_JOIN_TOKEN. The
// result is empty if neither is given.
func readJoinToken(ctx context.Context, con *console, file string) (string, error) {
	if file == "" {
		text, _ := con.Env("BATON_JOIN_TOKEN")
		return text, nil
	}
	text, err := con.readSecret(ctx, file, "join token")
	if text = strings.TrimSpace(text); text == "" && err == nil {
		err = errors.New("the file is empty")
	}
	if err != nil {
		return "", usageError{fmt.Errorf("--join-token-file: %w", err), "baton start"}
	}
	return text, nil
}
