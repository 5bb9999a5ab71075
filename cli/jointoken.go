package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/input"
	"github.com/baton-cluster/baton/server"
)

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
		return input.Trim(text), nil
	}
	text, err := con.readSecret(ctx, file, "join token")
	if text = input.Trim(input.Text([]byte(text))); text == "" && err == nil {
		err = errors.New("the file is empty")
	}
	if err != nil {
		return "", usageError{fmt.Errorf("--join-token-file: %w", err), "baton start"}
	}
	return text, nil
}
